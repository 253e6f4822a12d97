// Makes one accept of the WebSocket transport fail, and dials it. Run it with a low `ulimit -n`.
import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import { anyPort } from "../../plugins/conformance/sandbox.ts";
import { declareRules } from "../../plugins/conformance/suite.ts";
import transport from "../../cli/new/templates/transport.ts";

declareRules([transport.provides], transport, { test: (_name, run) => void run() }, {
  async "accepts again"(sandbox) {
    const { value } = await sandbox.start("a", { config: { bindAddress: anyPort } });
    const { host, port } = new URL(value.addresses[0]);
    const dial = () => value.dial(host, { signal: sandbox.signal, timeoutMs: 30_000 });
    await dial();
    const files: Deno.FsFile[] = [];
    assert.throws(() => {
      while (true) files.push(Deno.openSync("/dev/null"));
    }, /too many open files/i);
    files.pop()!.close();
    using _client = await Deno.connect({ port: Number(port) });
    await sandbox.until("the failure is logged", () => /accept/.test(sandbox.warnings.join()));
    await delay(500); // Deno starts its signal handler that long after the process.
    for (const file of files) file.close();
    await dial();
  },
});
