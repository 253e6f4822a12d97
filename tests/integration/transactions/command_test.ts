/** `mycnet transactions` against real nodes, on both coordination engines. */
import assert from "node:assert/strict";
import { branchXid, formatGlobalXid, transactionId, xidTag } from "@mycnet/protocols/transactions";
import { cli } from "../../../cli/fakes.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { engineTest } from "../cli/coordinated.ts";

engineTest("an operator lists a transaction in doubt and commits it", async (lab) => {
  const { nodes: [first, node], mycnet } = lab;
  assert.match((await mycnet("transactions")).out, /no unfinished transactions/);
  const id = transactionId(0, "0123456789abcdef", 1);
  const cluster = xidTag(node.self.cluster);
  const fields = { cluster, id, history: "earlier", coordinator: "gone", receipts: new Map() };
  const prepared = new Set([branchXid(formatGlobalXid(fields), "db"), "of another program"]);
  const committed = Promise.withResolvers<void>();
  const participant = {
    name: "db",
    begin: () => ({ handle: 7, prepare: (xid: string) => void prepared.add(xid), release() {} }),
    commit: (xid: string) => void (prepared.delete(xid) && committed.resolve()),
    abort: () => assert.fail("nothing is aborted"),
    listPrepared: () => [...prepared],
  };
  node.participant(participant);
  const stop = new AbortController();
  for await (
    const { entries } of first.get(coordination).watch("mycnet.transactions", stop.signal)
  ) {
    if (entries.length > 0) break;
  }
  stop.abort();

  assert.match(
    (await mycnet("transactions")).out,
    /in doubt +\d+d( \d+[hms])? +gone +db +the coordination/,
  );
  assert.equal(JSON.parse((await mycnet("transactions", "--json")).out).transactions[0].id, id);
  assert.match((await mycnet("transactions", "commit", id)).err, /add --yes/);
  assert.match(
    (await mycnet("transactions", "commit", "x", "-y")).err,
    /no unfinished transaction/,
  );
  const commit = ["transactions", "commit", id, "--yes"];
  assert.notEqual((await cli(commit, lab.terminal(lab.viewer))).code, 0);
  assert.equal((await mycnet(...commit)).code, 0);
  await committed.promise;
  assert.match((await mycnet("transactions", "abort", id, "--yes")).err, /not in doubt/);
  assert.equal(await node.transaction((tx) => tx.use(participant), { timeout: "80s" }), 7);
  assert.deepEqual([...prepared], ["of another program"]);
});
