import assert from "node:assert/strict";
import { CallWindow } from "./call_window.ts";

/** A caller with endless calls, and a peer that reads them in order at a fixed rate. */
class Path {
  readonly window = new CallWindow(1);
  roundTripMs = 1;
  /** In calls per ms. */
  readRate = 1;
  nowMs = 0;
  sent = 0;
  /** When the peer will have read all that was sent. */
  #readMs = 0;
  readonly #pongs: { readonly id: number; readonly atMs: number }[] = [];

  get queuedMs(): number {
    return Math.max(0, this.#readMs - this.nowMs);
  }

  /** Returns how many calls were sent per ms. */
  run(ms: number, offeredPerMs: number): number {
    const { window } = this;
    const before = this.sent;
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; this.nowMs++) {
      while (this.#pongs[0]?.atMs <= this.nowMs) {
        window.answered(this.#pongs.shift()!.id, this.nowMs);
      }
      for (let at = 0; at < offeredPerMs && !window.isFull; at++) this.#send();
      if (window.isFull) this.#ping();
    }
    return (this.sent - before) / ms;
  }

  #send(): void {
    this.sent++;
    this.#readMs = Math.max(this.#readMs, this.nowMs) + 1 / this.readRate;
    if (!this.window.send()) return;
    this.window.heard(this.nowMs);
    this.#ping();
  }

  #ping(): void {
    const id = this.window.duePing(this.nowMs);
    if (id !== undefined) this.#pongs.push({ id, atMs: this.#readMs + this.roundTripMs });
  }
}

Deno.test("a peer that keeps up gets no limit", () => {
  const path = new Path();
  path.readRate = 10;
  assert.equal(path.run(5000, 9), 9);
  assert.equal(path.window.limit, Infinity);
});

Deno.test("a slow peer stays busy with a short queue, and the limit ends with the overload", () => {
  for (const offered of [3, 10]) {
    const path = new Path();
    path.run(3000, offered);
    for (let second = 0; second < 10; second++) {
      assert.ok(path.run(1000, offered) >= 0.9);
      assert.ok(path.queuedMs <= 200, `${path.queuedMs} ms`);
    }
    path.readRate = 20;
    path.run(4000, offered);
    assert.equal(path.window.limit, Infinity);
  }
});

Deno.test("a delay that the calls do not cause limits them only for a moment", () => {
  const path = new Path();
  path.readRate = 10;
  path.run(1000, 1);
  path.roundTripMs = 300;
  path.run(6000, 1);
  assert.equal(path.run(1000, 1), 1);
});

Deno.test("a long delay that varies is a busy peer's, and does not widen the window", () => {
  const path = new Path();
  path.run(1000, 3);
  for (let period = 0; period < 40; period++) {
    path.roundTripMs = 400 + 100 * (period % 4);
    path.run(path.roundTripMs, 3);
  }
  assert.equal(path.window.limit, 8);
});

Deno.test("a silent peer gets no limit, and a dropped pong is made up for", () => {
  const window = new CallWindow(1);
  for (let at = 0; at < 100; at++) window.send();
  window.duePing(0);
  window.heard(0);
  assert.equal(window.limit, Infinity);
  for (let at = 0; at < 100; at++) window.send();
  window.heard(500);
  assert.ok(window.isFull);
  const id = window.duePing(500)!;
  assert.equal(window.duePing(600), undefined);
  assert.equal(window.duePing(1500), id + 1);
  window.answered(id + 1, 1501);
  assert.ok(!window.isFull);
});
