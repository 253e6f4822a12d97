import assert from "node:assert/strict";
import { CallWindow } from "./call_window.ts";

/** A caller with endless calls, and a peer that reads them in order at a fixed rate. */
class Path {
  readonly window = new CallWindow(1);
  roundTripMs = 1;
  /** In calls per ms. */
  readRate = 1;
  otherBusyMs = 0;
  nowMs = 0;
  sent = 0;
  /** When the peer will have read all that was sent. */
  #readMs = 0;
  /** When it last had nothing to read. */
  #idleMs = 0;
  readonly #pongs: { readonly id: number; readonly busyMs: number; readonly atMs: number }[] = [];

  get queuedMs(): number {
    return Math.max(0, this.#readMs - this.nowMs);
  }

  /** Returns how many calls were sent per ms. */
  run(ms: number, offeredPerMs: number): number {
    const { window } = this;
    const before = this.sent;
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; this.nowMs++) {
      while (this.#pongs[0]?.atMs <= this.nowMs) {
        const { id, busyMs } = this.#pongs.shift()!;
        window.answered(id, busyMs, this.nowMs);
      }
      for (let at = 0; at < offeredPerMs && !window.isFull; at++) this.#send();
      if (window.isFull) this.#ping();
    }
    return (this.sent - before) / ms;
  }

  #send(): void {
    this.sent++;
    if (this.#readMs < this.nowMs) this.#idleMs = this.nowMs;
    this.#readMs = Math.max(this.#readMs, this.nowMs) + 1 / this.readRate;
    if (this.window.send()) this.#ping();
  }

  #ping(): void {
    const id = this.window.duePing(this.nowMs);
    if (id === undefined) return;
    const busyMs = this.#readMs - this.#idleMs + this.otherBusyMs;
    this.#pongs.push({ id, busyMs, atMs: this.#readMs + this.roundTripMs });
  }
}

Deno.test("a slow peer stays busy with a short queue, and the limit ends with the overload", () => {
  for (const offered of [3, 10]) {
    const path = new Path();
    path.run(5000, offered);
    for (let second = 0; second < 10; second++) {
      assert.ok(path.run(1000, offered) >= 0.9);
      assert.ok(path.queuedMs <= 200, `${path.queuedMs} ms`);
    }
    path.readRate = 20;
    path.run(4000, offered);
    assert.equal(path.window.limit, Infinity);
  }
});

Deno.test("a peer that keeps up gets no limit, however the round trip varies", () => {
  const path = new Path();
  path.readRate = 10;
  for (let period = 0; period < 40; period++) {
    path.roundTripMs = 1 + 300 * (period % 4);
    assert.equal(path.run(500, 3), 3);
  }
});

Deno.test("a slow peer that is far away stays busy", () => {
  const path = new Path();
  Object.assign(path, { window: new CallWindow(300), roundTripMs: 300 });
  path.run(10_000, 3);
  assert.ok(path.run(5000, 3) >= 0.9);
  assert.ok(path.queuedMs <= 300, `${path.queuedMs} ms`);
});

Deno.test("a dropped pong is made up for", () => {
  const window = new CallWindow(1);
  window.send();
  const first = window.duePing(0)!;
  for (let at = 0; at < 100; at++) window.send();
  window.answered(first, 500, 500);
  assert.ok(window.isFull);
  const id = window.duePing(500)!;
  assert.equal(window.duePing(600), undefined);
  assert.equal(window.duePing(1500), id + 1);
  window.answered(id + 1, 0, 1501);
  assert.ok(!window.isFull);
});

Deno.test("a steady delay from a busy peer's other work limits calls only for a moment", () => {
  const path = new Path();
  path.readRate = 10;
  path.run(1000, 1);
  Object.assign(path, { roundTripMs: 300, otherBusyMs: Infinity });
  path.run(6000, 1);
  assert.equal(path.run(1000, 1), 1);
});

Deno.test("an overdue pong starts the limit only if this side is behind", () => {
  const window = new CallWindow(1);
  window.send();
  window.duePing(0);
  for (let at = 0; at < 100; at++) window.send();
  window.lagging(0, 500);
  assert.ok(!window.isFull);
  window.lagging(500, 500);
  assert.ok(window.isFull);
});
