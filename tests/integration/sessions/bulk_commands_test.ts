// Exports, imports and bulk deletions from the command line.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { join } from "node:path";
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { clusterTest } from "../../harness/leaks.ts";

const define = (name) =>
  defineSession(name, {
    version: 1,
    shards: 2,
    state: z.object({ rank: z.int(), more: z.unknown().optional() }),
    methods: { remind: { input: z.void(), output: z.void() } },
    indexes: { byRank: { on: ["rank"] } },
  });
const ticket = define("ticket");
const issue = define("issue");

clusterTest("an export imports into another type, and bad lines are named", async () => {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await cluster.declare("a", [], { plugins: { admin: { bindAddress: "127.0.0.1:0" } } });
  const config = cluster.configPath("a");
  const sessions = async (code, ...words) => {
    const command = await runMycnet(["sessions", ...words, "--config", config]);
    assert.equal(command.code, code, command.stderr.join("\n"));
    return command.stdout.join("\r\n");
  };
  await using node = await createNode({ config, log() {} });
  for (const type of [ticket, issue]) {
    await node.host(type, {
      create: () => ({ rank: 0 }),
      remind: (_, context) => context.setTimer("t", { method: "remind", every: "1h" }),
    }).whenReady();
  }
  const more = [new Date(5), Uint8Array.of(1), 2n, undefined, { $date: 1 }, "é\0\u2028\n😀"];
  await node.sessions(ticket).importMany([{ key: "a/1", state: { rank: 1, more } }]);
  await node.session(ticket, "a/2").remind();

  const file = join(cluster.folder, "tickets.jsonl");
  const exported = await sessions(0, "export", "ticket");
  const text = `\ufeff${exported}\r\n\r\n{"key":"b","state":{"rank":"1"}}\r\n{"key":\n`;
  await Deno.writeFile(file, Buffer.from(text, "utf16le"));
  assert.match(await sessions(1, "import", "issue", file, "--dry-run"), /2 to import.*2 failed/);
  await Deno.writeFile(file, Buffer.concat([Buffer.from(text), Buffer.from("é", "latin1")]));
  assert.match(
    await sessions(1, "import", "issue", file),
    /^line 4: .*rank.*line 5: .*line 6: .*UTF-8.*2 imported/s,
  );
  assert.match(exported, /"everyMs":3600000/);
  assert.equal(await sessions(0, "export", "issue"), exported);
  assert.deepEqual(
    (await node.sessions(issue).index("byRank", { rank: 1 }).first()).state.more,
    more,
  );

  const slower = exported.replace('"everyMs":3600000', '"everyMs":7200000');
  const timer = { name: "t", method: "remind", dueAt: "2100-01-01T00:00:00Z" };
  const twins = JSON.stringify({ key: "c", state: { rank: 0 }, timers: [timer, timer] });
  await Deno.writeTextFile(file, `${slower}\n${twins}`);
  assert.match(
    await sessions(1, "import", "issue", file, "--overwrite"),
    /line 3: .*repeats a name.*1 imported, 1 unchanged/s,
  );

  const table = join(cluster.folder, "issues.csv");
  const rows = Array.from({ length: 600 }, (_, at) => `c/${at};7;${"x".repeat(2000)}`);
  await Deno.writeTextFile(table, ["ID;Rank;More", ...rows, "c/bad;seven;"].join("\r\n"));
  assert.match(
    await sessions(1, "import", "issue", table, "--key", "id"),
    /^line 602: column "Rank": "seven".*600 imported/s,
  );
  const misnamed = { key: "d", state: { rank: 0, rnak: 1 } };
  await Deno.writeTextFile(file, JSON.stringify([misnamed]));
  assert.match(await sessions(1, "import", "issue", file), /item 1: .*no field "rnak"(?! within)/);
  await Deno.writeTextFile(file, JSON.stringify(misnamed));
  assert.match(await sessions(0, "import", "issue", file), /no field "rnak".*1 imported/s);

  await Deno.writeTextFile(table, "key,rank\ne,5\ne,6\n");
  assert.match(
    await sessions(1, "import", "issue", table, "--overwrite"),
    /^line 3: line 2 has the same key.*1 imported/s,
  );

  await sessions(2, "delete-many", "issue", "--prefix", "a/");
  assert.match(await sessions(0, "delete-many", "issue", "byRank", "rank=1", "--yes"), /1 deleted/);
  assert.match(
    await sessions(0, "delete-many", "ticket", "--prefix", "a/", "--erase-history", "--yes"),
    /2 deleted/,
  );
});
