// The templates survive failures of their environment, which the suites cannot cause.
import assert from "node:assert/strict";
import { anyPort } from "../../plugins/conformance/sandbox.ts";
import { declareRules } from "../../plugins/conformance/suite.ts";
import discovery from "../../cli/new/templates/discovery.ts";
import sporeExchange from "../../cli/new/templates/spore_exchange.ts";
import transport from "../../cli/new/templates/transport.ts";
import { clusterTest as test } from "../harness/leaks.ts";

const inFolder = {
  test,
  config: { folder: "shared", intervalMs: 20 },
  setup(base: string) {
    Deno.mkdirSync(`${base}/shared/test`, { recursive: true });
    return { config: {}, path: (name: string) => `${base}/shared/test/${name}` };
  },
};

declareRules([discovery.provides], discovery, inFolder, {
  async "keeps a node whose file cannot be read, and warns"(sandbox, fixture) {
    const { path } = fixture!;
    const { value } = await sandbox.start("a");
    const ids = async () => (await value.discover(sandbox.signal)).map((it) => it.id);
    const write = (id: string) => {
      const entry = { id, addresses: [], expiresAt: Number.MAX_SAFE_INTEGER };
      Deno.writeTextFileSync(path(`${id}.json`), JSON.stringify(entry));
    };
    write("b");
    assert.deepEqual(await ids(), ["b"]);
    Deno.truncateSync(path("b.json"));
    assert.deepEqual(await ids(), ["b"]);
    assert.equal(sandbox.warnings.length, 1);
    Deno.removeSync(path("b.json"));
    Deno.mkdirSync(path("b.json")); // Unreadable for root too.
    write("c");
    assert.deepEqual(await ids(), ["b", "c"]);
    Deno.removeSync(path("b.json"));
    assert.deepEqual(await ids(), ["c"]);
  },
});

declareRules([sporeExchange.provides], sporeExchange, inFolder, {
  async "exchanges spores beside a file that cannot be read"(sandbox, fixture) {
    Deno.mkdirSync(fixture!.path("b.spores"));
    const node = await sandbox.node("a", "rhizomorph", {});
    const sessions: Promise<unknown>[] = [];
    node.with(sporeExchange.provides, (it) => {
      if (it.id === sporeExchange.name) sessions.push(it.exchange(sandbox.signal));
      return new DisposableStack();
    });
    assert.equal((await Promise.all(sessions)).length, 1);
    assert.match(sandbox.warnings.join(), /Cannot read/);
  },
});

declareRules([transport.provides], transport, { test, config: { bindAddress: anyPort } }, {
  async "answers plain HTTP, and closes unfinished upgrades when it stops"(sandbox) {
    const { value: { addresses: [address] }, stop } = await sandbox.start("a");
    using silent = await Deno.connect({ port: Number(new URL(address).port) });
    const response = await fetch(address.replace("ws", "http"));
    assert.deepEqual([response.status, await response.text()], [426, ""]);
    await stop();
    assert.equal(await silent.read(new Uint8Array(1)), null);
  },
});

Deno.test("the WebSocket transport accepts again after a lack of file descriptors", async () => {
  const program = `${import.meta.dirname}/out_of_descriptors.ts`;
  const args = ["-c", 'ulimit -n 256 && exec "$0" run -A "$1"', Deno.execPath(), program];
  const { success, stderr } = await new Deno.Command("sh", { args }).output();
  assert.ok(success, new TextDecoder().decode(stderr));
});
