import assert from "node:assert/strict";
import { join } from "node:path";
import { cli, inFolder } from "../../fakes.ts";
import { exitCodes } from "../../mod.ts";

/** Runs a command against a node that answers so. */
async function ask(args: string[], answer: () => Response) {
  await using node = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, answer);
  const admin = `http://127.0.0.1:${node.addr.port}`;
  return await cli([...args, "--admin", admin, "--token", "t"]);
}

const backup = (file: string, answer: () => Response) =>
  ask(["coordination", "backup", file], answer);

Deno.test("a backup is readable by its owner alone, also where it replaces another", async () => {
  await inFolder(async (folder) => {
    const file = join(folder, "backup");
    await Deno.writeTextFile(file, "old");
    assert.equal((await backup(file, () => new Response("new"))).code, exitCodes.ok);
    assert.equal(await Deno.readTextFile(file), "new");
    assert.equal((await Deno.stat(file)).mode! & 0o077, 0);
  });
});

Deno.test("a backup that fails leaves nothing behind", async () => {
  await inFolder(async (folder) => {
    const file = join(folder, "backup");
    await Deno.mkdir(file);
    assert.equal((await backup(file, () => new Response("new"))).code, exitCodes.failed);
    assert.deepEqual(await Array.fromAsync(Deno.readDir(folder), (it) => it.name), ["backup"]);
  });
});

Deno.test("a backup that cannot be written is told by the name that was given", async () => {
  await inFolder(async (folder) => {
    const { err } = await backup(join(folder, "absent", "backup"), () => new Response("new"));
    assert.match(err, /absent.backup'/);
  });
});

Deno.test("recover refuses a file, which it would not read", async () => {
  const { code, err } = await ask(
    ["coordination", "recover", "backup", "--yes"],
    () => Response.json({}),
  );
  assert.equal(code, exitCodes.usage);
  assert.match(err, /recover does not take "backup"/);
});

Deno.test("recover answers programs with JSON, and tells people that locks wait", async () => {
  const recover = (...more: string[]) =>
    ask(["coordination", "recover", "--yes", ...more], () => Response.json({ revision: 7 }));
  assert.deepEqual(JSON.parse((await recover("--json")).out), { revision: 7 });
  const { out, err } = await recover();
  assert.match(out + err, /Locks and elections are blocked/);
});

Deno.test("a group that lacks a voter says so", async () => {
  const shown = async (spare: number) => {
    const status = { leader: "a", voters: ["a", "b", "c"], learners: [], spare, term: 2 };
    return (await ask(["coordination"], () => Response.json(status))).out;
  };
  assert.match(await shown(0), /Voters unreachable or lagging: 1 of 3/);
  assert.match(await shown(-1), /No quorum.*\n`mycnet members`.*\n.*`recover`/);
  assert.doesNotMatch(await shown(1), /unreachable or lagging/);
});

const jobs = () => {
  const runs = [{ at: 0, node: "a", startedAt: 0, tookMs: 12, state: "done" }];
  return Response.json({ jobs: [{ name: "report", pattern: "* * * * *", timeZone: "UTC", runs }] });
};

Deno.test("a short run is shown in milliseconds", async () => {
  assert.match((await ask(["cron"], jobs)).out, / 12ms /);
});

Deno.test("a mistyped job fails with the nearest name, for programs too", async () => {
  assert.match((await ask(["cron", "reprot"], jobs)).err, /did you mean "report"/);
  assert.equal((await ask(["cron", "reprot", "--json"], jobs)).code, exitCodes.failed);
});

Deno.test("each datacenter is listed with what its loss would do", async () => {
  const datacenters = [
    { name: "ams", voters: ["a", "b"], survivesLoss: false },
    { name: "nyc", voters: ["c"], survivesLoss: true },
  ];
  const status = { leader: "a", voters: ["a", "b", "c"], learners: [], spare: 1, term: 1 };
  const { out } = await ask(["coordination"], () => Response.json({ ...status, datacenters }));
  assert.match(out, /ams +a, b +the quorum is lost\nnyc +c +the quorum survives/);
});
