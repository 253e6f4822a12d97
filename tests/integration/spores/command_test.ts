/** What `mycnet spores` and a restore tell. */
import assert from "node:assert/strict";
import { z } from "zod";
import { printLostWrites } from "../../../cli/commands/cluster/spores.ts";
import type { Output } from "../../../cli/output.ts";
import { explain, overview, type SporesView } from "../../../plugins/spores/routes.ts";
import { spores } from "../../../plugin.ts";
import { createTestCluster } from "../../../testing.ts";

Deno.test("explain tells what a value is, and finds it by its key, its store or its writer", async () => {
  await using cluster = await createTestCluster(1);
  const [node] = cluster.nodes;
  await node.store("flags", z.unknown(), { tier: "latent" })
    .write({ on: { percent: 5n }, off: undefined, red: `\x1b[31m${"x".repeat(999)}` });
  const values = (subject: string) =>
    explain(node.get(spores), subject).subjects
      .filter(({ key }) => key.startsWith("store/")).map((it) => it.says);

  const all = ["deleted", "{ percent: 5n }", `'\\x1b[31m${"x".repeat(50)}…`];
  assert.deepEqual(values("flags/off"), ["deleted"]);
  assert.deepEqual(values("flags"), all);
  assert.deepEqual(values(node.id), all);
  assert.deepEqual(overview(node.get(spores), [], false).stores, [{
    name: "flags",
    values: 2,
    deletions: 1,
  }]);
});

Deno.test("a restore claims no loss of nothing where the seed is no later than the backup", () => {
  const told = (revision: number) => {
    let text = "";
    const out = { note: (it: string) => void (text = it) } as Output;
    const histories = [{ id: "h", at: 0, file: { revision } }];
    printLostWrites(out, { histories } as unknown as SporesView, { history: "h", revision: 7 });
    return text;
  };
  assert.match(told(9), /^Lost: 2 writes/);
  for (const revision of [5, 7]) assert.match(told(revision), /No later seed file shows how many/);
});
