import assert from "node:assert/strict";
import type { Priority } from "@mycnet/protocols/frame";
import { FakeHost } from "../../../../tests/doubles/kernel.ts";
import { LinkCallGate } from "./call_gate.ts";

/** A gate that has closed, because its peer is at work and has not read the calls. */
async function closed() {
  const host = new FakeHost();
  const pings: number[] = [];
  const events: string[] = [];
  const link = {
    exchanges: () => 100,
    heardAtMs: () => host.now(),
    ping: (id: number) => void pings.push(id),
  };
  const gate = new LinkCallGate(host, link, 1);
  while (gate.isOpen) {
    gate.sent();
    await host.advance(10);
  }
  const wait = (name: string, priority: Priority = "normal") =>
    gate.wait({
      priority,
      client: undefined,
      leftMs: 1000,
      resume() {
        events.push(`${name} ${gate.isOpen ? "sent" : "stuck"}`);
        gate.sent();
      },
      refuse: () => void events.push(`${name} refused`),
    });
  return { clock: host, gate, events, wait, answer: () => gate.answered(pings.at(-1)!) };
}

Deno.test("waiting calls pass by priority when the peer has read, unless they have left", async () => {
  const { gate, events, wait, answer } = await closed();
  wait("low", "low");
  wait("first");
  wait("cancelled")[Symbol.dispose]();
  wait("second");
  wait("high", "high");
  assert.deepEqual(events, []);
  answer();
  assert.deepEqual(events, ["high sent", "first sent", "second sent", "low sent"]);
  gate.lift();
  assert.ok(gate.isOpen);
});

Deno.test("a call is refused at half of its time, and the next of its priority at a tenth", async () => {
  const { clock, gate, events, wait } = await closed();
  wait("first");
  await clock.advance(400);
  wait("second");
  assert.deepEqual(events, []);
  await clock.advance(150);
  wait("third");
  wait("high", "high");
  await clock.advance(150);
  assert.deepEqual(events, ["first refused", "third refused"]);
  gate.lift();
  assert.deepEqual(events.slice(2), ["high sent", "second sent"]);
});
