import assert from "node:assert/strict";
import type { Coordination } from "../../../core/contracts/coordination.ts";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { EtcdServer, etcdTest } from "../../../tests/harness/etcd.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import { waitFor } from "../../../tests/harness/wait.ts";
import plugin from "./etcd.ts";
import { EtcdMonitor } from "./etcd/monitor.ts";
import type { EtcdTables } from "./etcd/tables.ts";

/** A monitor of an etcd whose next answers the test sets. */
function monitored() {
  const host = fakeHost();
  const etcd = { answer: (): Promise<number> => Promise.resolve(10) };
  const tables = { revision: () => etcd.answer() } as unknown as EtcdTables;
  return { host, etcd, monitor: new EtcdMonitor(host, tables, "table") };
}

Deno.test("health names an etcd that fails two checks, until it answers again", async () => {
  const { host, etcd, monitor } = monitored();
  await using _monitor = monitor;
  etcd.answer = () => Promise.reject(new Error("no leader"));
  await host.advance(5000);
  assert.equal(monitor.health().status, "healthy");
  await host.advance(5000);
  assert.match(monitor.health().reason!, /etcd cannot be used.*no leader/);
  etcd.answer = () => Promise.resolve(10);
  await host.advance(5000);
  assert.equal(monitor.health().status, "healthy");
});

Deno.test("a revision is reported if it went back, and not if its answer was overtaken", async () => {
  const { host, etcd, monitor } = monitored();
  await using _monitor = monitor;
  const { history } = monitor;
  etcd.answer = () => {
    monitor.note(20);
    return Promise.resolve(10);
  };
  await host.advance(5000);
  assert.equal(history.aborted, false);
  etcd.answer = () => Promise.resolve(10);
  await host.advance(5000);
  assert.equal(history.aborted, true);
  assert.match(monitor.health().reason!, /went back from 20 to 10/);
  await host.advance(601_000);
  assert.equal(monitor.health().status, "healthy");
});

etcdTest("watches read again after etcd's revision went back", async (version) => {
  await using server = await EtcdServer.start({ version });
  await using engine = await startPlugin<Coordination>(plugin, {
    config: server.config,
    needs: { settings: testSettings() },
  });
  const write = (byte: number) =>
    engine.value.commit({ then: [{ table: "settings", key: "mode", value: Uint8Array.of(byte) }] });
  const over = new AbortController();
  // The last ones share a stream.
  const shown = Array<number | undefined>(6).fill(undefined);
  const watches = shown.map(async (_, at) => {
    for await (const { entries } of engine.value.watch("settings", over.signal)) {
      shown[at] = entries[0]?.value?.[0];
    }
  });
  for (let byte = 1; byte <= 30; byte++) await write(byte);
  await waitFor("the last write", () => shown.every((it) => it === 30));

  await server.restart({ empty: true });
  await server.put("/mycnet/test/coordination/settings/mode", "x");
  await waitFor("the value after the restore", () => shown.every((it) => it === 120));
  over.abort();
  await Promise.all(watches);
});
