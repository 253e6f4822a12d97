import assert from "node:assert/strict";
import type { LinkMachine } from "./machine.ts";
import { bytes, Pair } from "../../tests/doubles/protocols/link.ts";

const type = 0x03ff;
const batch = new Uint8Array(20_000);

/** One direction of a network whose sender buffers without limit. */
class Pipe {
  readonly #queue: { readonly atMs: number; readonly data: Uint8Array }[] = [];
  #freeAtMs = 0;

  carry(from: LinkMachine, to: LinkMachine, nowMs: number, network: Network): void {
    for (let output = from.takeOutput(); output !== undefined; output = from.takeOutput()) {
      this.#freeAtMs = Math.max(this.#freeAtMs, nowMs) + output.length / network.bytesPerMs;
      this.#queue.push({ atMs: this.#freeAtMs + network.delayMs, data: output.slice() });
      from.giveBack(output);
    }
    while (this.#queue[0] !== undefined && this.#queue[0].atMs <= nowMs) {
      to.handleBytes(this.#queue.shift()!.data, nowMs);
    }
  }
}

interface Network {
  readonly bytesPerMs: number;
  readonly delayMs: number;
}

/** Sends batches of low priority without pause, and a small message every 200 ms. */
function saturate(network: Network, ms: number): { longestMs: number; utilization: number } {
  let nowMs = 1000;
  const { dialer, acceptor, acceptorEvents } = Pair.up({ pacingClock: () => nowMs });
  let longestMs = 0;
  acceptorEvents.hook = ([kind, , body]) => {
    if (kind !== "message" || typeof body !== "string") return;
    longestMs = Math.max(longestMs, nowMs - Number(body));
  };
  const outward = new Pipe();
  const back = new Pipe();
  for (const endMs = nowMs + ms; nowMs < endMs; nowMs += 2) {
    if (dialer.outputBytes < 100_000) {
      for (let i = 0; i < 5; i++) dialer.streams.send(type, { priority: "low" }, batch);
    }
    if (nowMs % 200 === 0) dialer.streams.send(type, {}, bytes(`${nowMs}`));
    dialer.handleTimer(nowMs);
    acceptor.handleTimer(nowMs);
    outward.carry(dialer, acceptor, nowMs, network);
    back.carry(acceptor, dialer, nowMs, network);
    assert.ok(dialer.counters.bytesSent < 2 ** 27, "the output is not paced");
  }
  return { longestMs, utilization: acceptor.counters.bytesReceived / ms / network.bytesPerMs };
}

for (
  const { name, allowedMs, ...network } of [
    { name: "slow", bytesPerMs: 125, delayMs: 10, allowedMs: 400 },
    { name: "fast", bytesPerMs: 5000, delayMs: 1, allowedMs: 100 },
    { name: "long", bytesPerMs: 2500, delayMs: 100, allowedMs: 500 },
  ]
) {
  Deno.test(`low priority fills a ${name} network, and other messages overtake it`, () => {
    const { longestMs, utilization } = saturate(network, 15_000);
    assert.ok(longestMs > 0 && longestMs < allowedMs, `a message took ${longestMs} ms`);
    assert.ok(utilization > 0.85, `${utilization} of the network was used`);
  });
}

Deno.test("a goodbye follows the paced output, and a closed link holds nothing back", () => {
  for (const end of ["goodbye", "close"] as const) {
    const pair = Pair.up({ pacingClock: () => 0 });
    for (let i = 0; i < 20; i++) pair.dialer.streams.send(type, { priority: "low" }, batch);
    if (end === "close") pair.dialer.close("recycled", "for the test");
    else pair.dialer.goodbye("recycled", "for the test", pair.nowMs);
    pair.flush();
    assert.equal(pair.acceptorEvents.take().filter(([kind]) => kind === "message").length, 20);
    assert.equal(pair.acceptor.state, "closed");
  }
});
