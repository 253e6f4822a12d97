import fc from "fast-check";
import { RaftMachine } from "./machine.ts";
import type { RaftMessage } from "./messages.ts";
import { members, seeded } from "../../tests/doubles/protocols/raft.ts";

// Small numbers, so that they often meet what is there.
const number = fc.nat(12);
const position = fc.record({ index: number, term: number });
const header = { from: fc.constantFrom(2, 3, 9), to: fc.constant(1), term: number };
const payload = fc.constant(new Uint8Array(3));
const snapshot = fc.record({
  index: fc.integer({ min: 1, max: 12 }),
  term: fc.integer({ min: 1, max: 12 }),
  membership: fc.constantFrom({ members: members([1, 2]) }, { members: members([2], [1]) }),
});
const type = <T extends RaftMessage["type"]>(name: T) => fc.constant(name);

const message: fc.Arbitrary<RaftMessage> = fc.oneof(
  fc.record({
    type: type("vote_request"),
    ...header,
    pre: fc.boolean(),
    transfer: fc.boolean(),
    last: position,
  }),
  fc.record({ type: type("vote_response"), ...header, pre: fc.boolean(), granted: fc.boolean() }),
  fc.record({
    type: type("append_request"),
    ...header,
    previous: position,
    commitIndex: number,
    round: number,
    entries: fc.array(fc.record({ term: number, payload }), { maxLength: 4 }),
  }).map((it) => ({
    ...it,
    entries: it.entries.map((entry, at) => ({
      ...entry,
      kind: "command" as const,
      index: it.previous.index + 1 + at,
    })),
  })),
  fc.record({
    type: type("append_response"),
    ...header,
    matches: fc.boolean(),
    previousIndex: number,
    position,
    round: number,
  }),
  fc.record({
    type: type("snapshot_request"),
    ...header,
    piece: fc.record({
      snapshot,
      offset: fc.constantFrom(0, 3, 6),
      bytes: payload,
      last: fc.boolean(),
    }),
  }),
  fc.record({
    type: type("snapshot_response"),
    ...header,
    index: number,
    pieceOffset: number,
    offset: number,
  }),
  fc.record({ type: type("timeout_now"), ...header }),
);

Deno.test("no message makes a member throw, whatever it says and whatever the member is doing", () => {
  const doing = fc.constantFrom(
    "wait",
    "write",
    "propose",
    "read",
    "change",
    "transfer",
    "compact",
  );
  const steps = fc.array(fc.oneof(message, doing), { maxLength: 80 });
  fc.assert(
    fc.property(steps, fc.nat(), (steps, seed) => {
      const stored = {
        ballot: { term: 0, vote: 0 },
        snapshot: { index: 0, term: 0, membership: { members: members([1, 2, 3]) } },
        entries: [],
      };
      const machine = new RaftMachine({ id: 1, random: seeded(seed), stored }, 0);
      let [nowMs, written] = [0, 0];
      for (const step of steps) {
        if (typeof step === "object") machine.handleMessage(step, nowMs += 10);
        else if (step === "write") machine.handlePersisted(written, nowMs);
        else if (step === "wait") machine.handleTimer(nowMs = Math.min(1e9, machine.nextTimerMs));
        else if (step === "read") machine.read();
        else if (step === "change") machine.changeMembers(members([1, 2], [3]));
        else if (step === "transfer") machine.transferLeadership();
        else if (step === "compact") machine.compact(machine.commitIndex);
        else machine.propose(new Uint8Array(5));
        for (let it = machine.takeOutput(); it; it = machine.takeOutput()) {
          written = it.write?.sequence ?? written;
        }
      }
    }),
    { numRuns: 2000 },
  );
});
