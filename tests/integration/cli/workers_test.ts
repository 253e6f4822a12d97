/** `mycnet node --workers` beside a full node. */
import assert from "node:assert/strict";
import { existsSync, readdirSync } from "node:fs";
import { z } from "zod";
import { connect, defineService, defineTable } from "../../../mod.ts";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { eventsOf, mycnet, startGroup, startOf, writeProject } from "./workers_project.ts";

const host = "127.0.0.43";
const ids = ["a", "a-w1", "a-w2"];
const notes = defineTable("notes", {
  version: 1,
  shards: 4,
  state: z.object({ text: z.string() }),
});
const methods = { hold: { input: z.null(), output: z.string() } };
const work = defineService("work", { version: 1, methods });
const timeout = "60s";

Deno.test("a node runs workers beside it", async (t) => {
  await using folder = await tempFolder();
  const cwd = folder.path;
  await writeProject(cwd, host, { memoryLimit: "1536Mi" });
  await mycnet(cwd, "init --id a");
  await using group = startGroup(cwd, "app.ts --workers 2");
  const [node, first, second] = await Promise.all(ids.map((id) => startOf(group, id)));

  await t.step(
    "each has its own ports and share of memory, and only the node a gateway",
    async () => {
      const all = [node, first, second];
      assert.deepEqual(all.map((it) => it.type), ["sclerotia", "rhizomorph", "rhizomorph"]);
      assert.deepEqual(all.map((it) => it.memoryLimitBytes / 2 ** 20), [512, 512, 512]);
      assert.equal(new Set(all.flatMap((it) => [...it.addresses, it.admin, it.gossip])).size, 9);
      assert.deepEqual(all.map((it) => it.gateway !== undefined), [true, false, false]);
      await group.log(
        "a worker's line",
        (it) => JSON.stringify(it).includes('"process":"a-w1"') || undefined,
      );
    },
  );

  await t.step("a worker has no key of a CA", () => {
    const keys = readdirSync(`${cwd}/.mycnet/workers/a-w1`, { recursive: true })
      .filter((it) => /\.key$|key\.pem$/.test(it));
    assert.deepEqual(keys, ["nodes/a-w1/key.pem"]);
  });

  await t.step("commands reach the node by default, and a worker by its id", async () => {
    await waitFor("the node's peers", () => mycnet(cwd, "peers"), (it) => /^a-w2 /m.test(it));
    const ofWorker = () => mycnet(cwd, "peers --node a-w2");
    await waitFor("the worker's peers", ofWorker, (it) => /^a /m.test(it));
  });

  await t.step("a worker that crashes is restarted on its ports", async () => {
    Deno.kill(first.pid, "SIGKILL");
    assert.deepEqual((await startOf(group, "a-w1", 2)).addresses, first.addresses);
  });

  await t.step("a signal drains the workers, and then the node", async () => {
    await using client = await connect({ cwd, log: () => {} });
    for (const key of "abcdefgh") await client.table(notes).insert(key, { text: key }, { timeout });
    const call = client.client(work).hold(null, { node: "a-w2", timeout });
    await group.event("holding");
    group.signal("SIGTERM");
    Deno.kill(second.pid, "SIGTERM"); // As systemd does.
    assert.equal(await call, "a-w2");
    assert.equal((await group.ended()).code, 0, group.stderr.join("\n"));
    const stopped = eventsOf(group, "stopped").map((it) => it.id);
    assert.deepEqual([stopped.toSorted(), stopped.at(-1)], [ids, "a"]);
  });

  await t.step(
    "with a lower count, the surplus worker hands over its data and leaves",
    async () => {
      await using smaller = startGroup(cwd, "app.ts --workers 1");
      const { addresses, memoryLimitBytes } = await startOf(smaller, "a-w1");
      assert.deepEqual([addresses, memoryLimitBytes], [first.addresses, first.memoryLimitBytes]);
      await waitFor("the leave", () => existsSync(`${cwd}/.mycnet/workers/a-w2/left`));
      const { id, reason } = await smaller.event("stopped");
      assert.deepEqual([id, reason], ["a-w2", "left"]);
      await using client = await connect({ cwd, log: () => {} });
      for (const key of "abcdefgh") {
        await client.table(notes).update(key, { text: "changed" }, { timeout });
      }
      const [oldKey] = /^\S{44}/m.exec(await mycnet(cwd, "keyring list"))!;
      const newKey = new Uint8Array(32).fill(5).toBase64();
      for (const step of [`install ${newKey}`, `use ${newKey}`, `remove ${oldKey}`]) {
        await mycnet(cwd, `keyring ${step}`);
      }
      assert.equal((await smaller.stop()).code, 0, smaller.stderr.join("\n"));
    },
  );

  await t.step("a worker returns after a new gossip key, and all end with the node", async () => {
    await using larger = startGroup(cwd, "app.ts --workers 2");
    const [{ pid }] = await Promise.all(ids.map((id) => startOf(larger, id)));
    await waitFor("its gossip", () => mycnet(cwd, "members"), (it) => /a-w2.*alive/.test(it));
    Deno.kill(pid, "SIGTERM");
    assert.equal((await larger.ended()).code, 0, larger.stderr.join("\n"));
  });
});

Deno.test("what no retry would solve is refused before anything starts", async () => {
  await using folder = await tempFolder();
  const cwd = folder.path;
  await writeProject(cwd, host);
  const refuses = async (line: string, reason: RegExp) => {
    const { code, stderr } = await runMycnet(`node app.ts ${line}`.split(" "), cwd);
    assert.match(stderr.join("\n"), reason);
    assert.equal(code, 2);
  };
  await refuses("--workers 1", /has no keys/);
  await mycnet(cwd, "init --nodes a,b:rhizomorph");
  await refuses("--workers 1", /has several nodes/);
  await refuses("--workers many --id a", /give a number/);
  await refuses("--workers 1 --id a --watch", /cannot be combined/);
  await refuses("--workers 8 --id a --memory-limit 1Gi", /would get 113 MiB/);
  await refuses("--workers 1 --id b", /"b-w1" needs an invitation.*MYCNET_JOIN_TOKEN/s);
});
