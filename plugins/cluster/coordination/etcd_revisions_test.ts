import assert from "node:assert/strict";
import type { Coordination } from "../../../core/contracts/coordination.ts";
import { EtcdServer, etcdTest } from "../../../tests/harness/etcd.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import plugin from "./etcd.ts";

const table = "store/settings";
const value = Uint8Array.of(1);

etcdTest("all nodes continue above a raised revision", async (version) => {
  await using server = await EtcdServer.start({ version });
  const start = () =>
    startPlugin<Coordination>(plugin, {
      config: server.config,
      needs: { settings: testSettings() },
    });
  await using a = await start();
  await using b = await start();
  const write = (engine: Coordination, key: string, revision?: number) =>
    engine.commit({
      if: revision === undefined ? [] : [{ table, key, revision }],
      then: [{ table, key, value }],
    });
  const old = await write(b.value, "old");
  const over = new AbortController();
  const watch = b.value.watch(table, over.signal, { key: "new" })[Symbol.asyncIterator]();
  await watch.next();

  for (const floor of [2 ** 50, 2 ** 51]) {
    await a.value.raiseRevision(floor);
    const { revision } = await write(a.value, "new");
    assert.equal(revision, floor + 1);
    // The other node has not heard of the raise, and is given numbers of a lost cluster.
    for (let lost = 1; lost < 20; lost++) assert.ok(!(await write(b.value, "new", lost)).held);
    assert.equal((await watch.next()).value.entries[0].revision, revision);
    assert.equal((await b.value.read(table, { key: "new" })).entries[0].revision, revision);
  }
  assert.ok((await write(b.value, "new", 2 ** 51 + 1)).held);
  const { held, revision } = await write(a.value, "old", old.revision);
  assert.ok(held && revision > 2 ** 51);
  over.abort();
  await watch.return?.();
});

etcdTest("the writes of two nodes seldom need a read of the raises", async (version) => {
  await using server = await EtcdServer.start({ version });
  const options = { config: server.config, needs: { settings: testSettings() } };
  await using a = await startPlugin<Coordination>(plugin, options);
  await using b = await startPlugin<Coordination>(plugin, options);
  const countReads = async () => {
    const text = await (await fetch(`${server.config.endpoints[0]}/metrics`)).text();
    return Number(/^etcd_mvcc_range_total (\S+)/m.exec(text)![1]);
  };
  const before = await countReads();
  for (let at = 0; at < 200; at++) {
    await [a, b][at % 2].value.commit({ then: [{ table, key: "k", value }] });
  }
  assert.ok(await countReads() - before < 50);
});
