import assert from "node:assert/strict";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { BusyTime } from "./busy_time.ts";

Deno.test("a process is busy while its timers are late or input waits", async () => {
  const host = new FakeHost();
  let lateMs = 0;
  let hasInput = false;
  const after = (ms: number, fire: () => void) => host.after(ms + lateMs, fire);
  using busy = new BusyTime({ now: () => host.now(), after }, () => hasInput);
  const readAfter = async (ms: number) => {
    await host.advance(ms);
    return busy.read();
  };
  assert.equal(busy.read(), 0);
  assert.equal(await readAfter(500), 0);
  lateMs = 30;
  assert.ok(await readAfter(3000) >= 2900);
  lateMs = 0;
  assert.equal(await readAfter(200), 0);
  hasInput = true;
  assert.ok(await readAfter(500) >= 460);
  hasInput = false;
  assert.equal(await readAfter(5000), 0);
});
