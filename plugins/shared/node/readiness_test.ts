import assert from "node:assert/strict";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { BootGate } from "./readiness.ts";

Deno.test("the boot gate opens once: after the boot, or after 3 s if a plugin waits", async () => {
  for (const bootMs of [100, 10_000]) {
    const host = fakeHost();
    const openedMs: number[] = [];
    const gate = new BootGate(host, host.sleep(bootMs), () => openedMs.push(host.now()));
    assert.equal(gate.isOpen, false);
    await host.advance(20_000);
    assert.deepEqual([gate.isOpen, openedMs], [true, [Math.min(bootMs, 3000)]]);
  }
});

Deno.test("the boot gate is open without a boot, and silent once disposed", async () => {
  const host = fakeHost();
  const opened = () => assert.fail("opened");
  assert.equal(new BootGate(host, undefined, opened).isOpen, true);
  new BootGate(host, Promise.resolve(), opened)[Symbol.dispose]();
  await host.barrier();
  assert.equal(host.pendingTimers, 0);
});
