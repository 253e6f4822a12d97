import assert from "node:assert/strict";
import {
  eventRow,
  idempotencyRow,
  receiptLimits,
  ReceiptTable,
  recordRow,
} from "@mycnet/protocols/sessions";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { copyRows, freezeAll, mergeShards } from "./copy.ts";
import { FakeCluster, frozen } from "./fakes.ts";
import type { FrozenShard, SentRow } from "./requests.ts";

function withReceipt(client: string, bytes: number): FrozenShard {
  const table = new ReceiptTable();
  table.add({ client, sequence: 1, acknowledged: 0, expires: 1, result: new Uint8Array(bytes) });
  return { ...frozen, receipts: table.save() };
}

Deno.test("no shard is frozen before all are closed and drained", async () => {
  const host = fakeHost();
  const cluster = new FakeCluster();
  cluster.old.drain = (shard) => shard === 1 && host.now() < 500 ? { waitsFor: "a handler" } : {};
  cluster.old.freeze = () => host.now() < 1000 ? { waitsFor: "a transaction" } : frozen;
  const freezing = freezeAll(cluster.generations(host));
  await host.advance(1500);
  assert.deepEqual(await freezing, [frozen, frozen]);
  const steps = cluster.asked.filter((it, at, all) => it !== all[at - 1]);
  assert.deepEqual(steps, ["old closeForPlan", "old drain", "old freeze"]);
});

Deno.test("a shard that stays busy for 10 s ends the freeze, and says why", async () => {
  const host = fakeHost();
  const cluster = new FakeCluster();
  cluster.old.freeze = (shard) => shard === 1 ? { waitsFor: "a transaction" } : frozen;
  const refused = assert.rejects(freezeAll(cluster.generations(host)), {
    code: "timeout",
    message: /shard 1 of "things" has waited 10 s for a transaction/,
  });
  await host.advance(10_500);
  await refused;
});

Deno.test("new shards get the results of all old ones, up to a limit", () => {
  const merged = new ReceiptTable();
  const { receipts } = mergeShards("things", [withReceipt("a", 1), withReceipt("b", 2)]);
  for (const chunk of receipts) merged.load(chunk);
  assert.deepEqual(["a", "b"].map((it) => merged.find(it, 1)?.length), [1, 2]);
  const large = withReceipt("a", receiptLimits.bytes / 4);
  assert.throws(() => mergeShards("things", [large]), { code: "overloaded" });
});

Deno.test("new shards inherit each distinct value once", () => {
  const shards = [1, 2, 1, undefined].map((floor) => ({ ...frozen, inheritance: { floor } }));
  assert.deepEqual(mergeShards("things", shards).left, { floor: [1, 2] });
});

Deno.test("a key's rows go to one new shard, and only records count as sessions", async () => {
  const cluster = new FakeCluster();
  const pages = [
    [recordRow("a"), recordRow('b"')],
    [eventRow('b"', 1)],
    [idempotencyRow("a", "retry")],
  ];
  cluster.old.readRows = (shard, { after }: { after: string }) => {
    const at = Number(after);
    const rows = shard === 0 ? pages[at].map((row) => [row, new Uint8Array(), 0]) : [];
    return { rows, next: at + 1 < pages.length ? `${at + 1}` : undefined };
  };
  const loaded: string[][] = [[], [], []];
  cluster.next.loadRows = (shard, { rows }: { rows: SentRow[] }) =>
    loaded[shard].push(...rows.map(([row]) => row));
  const counts: number[] = [];
  await copyRows(cluster.generations(fakeHost()), (sessions) => counts.push(sessions));
  assert.deepEqual(loaded, [[], [pages[0][0], pages[2][0]], [pages[0][1], pages[1][0]]]);
  assert.deepEqual(counts, [2]);
});
