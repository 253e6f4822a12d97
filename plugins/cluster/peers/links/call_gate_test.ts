import assert from "node:assert/strict";
import { FakeHost } from "../../../../tests/doubles/kernel.ts";
import { LinkCallGate } from "./call_gate.ts";

const callBytes = 40_000;

function fixture() {
  const host = new FakeHost();
  const events: string[] = [];
  const lane = { position: 0, taken: 0 };
  const state = { isUsable: true };
  const link = { lane, isFull: () => false, isUsable: () => state.isUsable };
  const gate = new LinkCallGate(host, link);
  const send = (): void => {
    lane.position += callBytes;
    gate.sent(callBytes);
  };
  const wait = (name: string, heldBytes = 0) =>
    gate.wait({
      client: undefined,
      leftMs: 1000,
      heldBytes,
      resume() {
        events.push(`${name} ${gate.isOpen ? "sent" : "stuck"}`);
        send();
      },
      refuse: () => void events.push(`${name} refused`),
    });
  const write = async (): Promise<void> => {
    lane.taken = lane.position;
    gate.review();
    await host.advance(0);
  };
  return { host, gate, lane, state, events, send, wait, write };
}

/** A gate that has closed, because its calls stay unsent. */
async function closed() {
  const parts = fixture();
  parts.send();
  parts.send();
  assert.ok(parts.gate.isOpen, "a burst passes");
  await parts.host.advance(20);
  assert.ok(!parts.gate.isOpen);
  return parts;
}

Deno.test("waiting calls pass as earlier ones are written, unless they have left", async () => {
  const { gate, events, wait, write } = await closed();
  wait("first");
  wait("cancelled")[Symbol.dispose]();
  wait("second");
  wait("third");
  await write();
  assert.deepEqual(events, ["first sent", "second sent"]);
  await write();
  assert.deepEqual(events.slice(2), ["third sent"]);
  assert.ok(gate.isOpen);
});

Deno.test("a call is refused at half of its time, and the newest then pass first", async () => {
  const { host, events, wait, write } = await closed();
  wait("first");
  await host.advance(400);
  wait("second");
  wait("third");
  assert.deepEqual(events, []);
  await host.advance(150);
  await write();
  assert.deepEqual(events, ["first refused", "third sent", "second sent"]);
});

Deno.test("other output in the lane does not close the gate", async () => {
  const { host, gate, lane, send } = fixture();
  lane.position += 1_000_000;
  send();
  await host.advance(1000);
  assert.ok(gate.isOpen);
});

Deno.test("no call waits for a link that has failed", async () => {
  const { host, gate, state, events, wait } = await closed();
  for (const name of ["a", "b", "c"]) wait(name);
  state.isUsable = false;
  gate.review();
  await host.advance(0);
  assert.deepEqual(events, ["a sent", "b sent", "c sent"]);
});

Deno.test("answers beyond 32 MiB are refused at once", async () => {
  const { host, events, wait } = await closed();
  wait("large", 32 * 1024 * 1024);
  wait("further", 1);
  await host.advance(50);
  assert.deepEqual(events, ["further refused"]);
});
