/** `mycnet node --workers` through a deploy, and on a machine without a full node. */
import assert from "node:assert/strict";
import { cp } from "node:fs/promises";
import { existsSync } from "node:fs";
import { outputOf, startMycnet, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { app, eventsOf, mycnet, startGroup, startOf, writeProject } from "./workers_project.ts";

Deno.test("a rolling restart takes the processes in turn to the release that a link names", async () => {
  await using folder = await tempFolder();
  const at = (name: string) => `${folder.path}/${name}`;
  await writeProject(at("first"), "127.0.0.44", { stateDir: at("state") });
  await mycnet(at("first"), "init --id a");
  await Deno.symlink("first", at("current"));
  await using group = startGroup(
    folder.path,
    "current/app.ts --config current/deno.json --workers 2",
  );
  const ids = ["a", "a-w1", "a-w2"];
  await Promise.all(ids.map((id) => startOf(group, id)));

  await cp(at("first"), at("second"), { recursive: true });
  await Deno.writeTextFile(at("second/app.ts"), app("second"));
  await Deno.remove(at("current"));
  await Deno.symlink("second", at("current"));
  await waitFor("a healthy cluster", () => mycnet(at("second"), "status"));
  await mycnet(at("second"), "rolling-restart");

  for (const id of ids) assert.equal((await startOf(group, id, 2)).release, "second");
  const turns = group.stdout.map((it) => JSON.parse(it))
    .filter(({ event }) => event === "started" || event === "stopped").slice(ids.length);
  assert.deepEqual(turns.map((it) => it.event), ids.flatMap(() => ["stopped", "started"]));
  assert.equal((await group.stop()).code, 0);
});

Deno.test("beside a worker, workers join with a token once, and return after they have left", async () => {
  await using folder = await tempFolder();
  const main = `${folder.path}/main`;
  const other = `${folder.path}/other`;
  await writeProject(main, "127.0.0.45");
  await writeProject(other, "127.0.0.46");
  await mycnet(main, "init --id a");
  await using full = startGroup(main, "app.ts");
  await startOf(full, "a");
  const { token } = JSON.parse(await mycnet(main, "invite --type rhizomorph --uses 2 --json"));
  await outputOf(startMycnet(["join", token, "--id", "b"], { cwd: other }));

  const run = async (count: number, until, env = {}) => {
    await using group = startGroup(other, `app.ts --workers ${count}`, env);
    await startOf(group, "b");
    await until(group);
    assert.equal((await group.stop()).code, 0, group.stderr.join("\n"));
    return eventsOf(group, "started").map((it) => it.id).sort();
  };
  const untilWorker = (group) => startOf(group, "b-w1");
  const untilLeft = () =>
    waitFor("the leave", () => existsSync(`${other}/.mycnet/workers/b-w1/left`));
  assert.deepEqual(await run(1, untilWorker, { MYCNET_JOIN_TOKEN: token }), ["b", "b-w1"]);
  assert.deepEqual(await run(0, untilLeft), ["b", "b-w1"]);
  assert.deepEqual(await run(0, () => {}), ["b"]);
  assert.deepEqual(await run(1, untilWorker), ["b", "b-w1"]);
});

Deno.test("a worker that cannot start is tried again, and a node that cannot ends the group", async () => {
  await using folder = await tempFolder();
  const cwd = folder.path;
  await writeProject(cwd, "127.0.0.48");
  await mycnet(cwd, "init --id a");
  const failing = `export default (node) => {
    if (Deno.readTextFileSync("failing") === node.id) Deno.exit(2);
  };`;
  await Deno.writeTextFile(`${cwd}/app.ts`, failing);
  await Deno.writeTextFile(`${cwd}/failing`, "a-w1");
  await using group = startGroup(cwd, "app.ts --workers 1");
  await waitFor("the note", () => group.stderr.some((it) => it.includes("a-w1 has failed")));
  await Deno.writeTextFile(`${cwd}/failing`, "nobody");
  await startOf(group, "a-w1");
  assert.equal((await group.stop()).code, 0);

  await Deno.writeTextFile(`${cwd}/failing`, "a");
  await using second = startGroup(cwd, "app.ts --workers 1");
  assert.equal((await second.ended()).code, 2);
});
