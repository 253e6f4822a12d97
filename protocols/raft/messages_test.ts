import assert from "node:assert/strict";
import fc from "fast-check";
import { decodeRaftMessage, encodeRaftMessage, type RaftMessage } from "./messages.ts";
import { encodeMembership } from "./membership.ts";
import { members } from "../../tests/doubles/protocols/raft.ts";
import vectors from "./testdata/messages.json" with { type: "json" };

const header = { from: 1, to: 2 ** 53 - 1, term: 7 };
const membership = { members: members([1, 2], [3]), previous: members([1]) };
const piece = {
  snapshot: { index: 40, term: 5, membership },
  offset: 512,
  bytes: new Uint8Array([1, 2, 3]),
  last: true,
};

const messages: readonly RaftMessage[] = [
  { type: "vote_request", ...header, pre: true, transfer: false, last: { index: 9, term: 6 } },
  { type: "vote_response", ...header, pre: false, granted: true },
  {
    type: "append_request",
    ...header,
    previous: { index: 9, term: 6 },
    commitIndex: 8,
    round: 3,
    entries: [
      { index: 10, term: 6, kind: "command", payload: new Uint8Array([0xca, 0xfe]) },
      { index: 11, term: 7, kind: "empty", payload: new Uint8Array() },
      { index: 12, term: 7, kind: "membership", payload: encodeMembership(membership) },
    ],
  },
  {
    type: "append_response",
    ...header,
    matches: false,
    previousIndex: 9,
    position: { index: 4, term: 2 },
    round: 3,
  },
  { type: "snapshot_request", ...header, piece },
  { type: "snapshot_response", ...header, index: 40, pieceOffset: 512, offset: 515 },
  { type: "timeout_now", ...header },
];

// These bytes are version 1. They never change; new ones may be added.
for (const message of messages) {
  Deno.test(`golden vector: ${message.type}`, () => {
    const hex = vectors[message.type];
    assert.equal(encodeRaftMessage(message).toHex(), hex);
    assert.deepEqual(decodeRaftMessage(Uint8Array.fromHex(hex)), message);
  });
}

Deno.test("whatever bytes come, a message comes out that has these bytes, or a TypeError", () => {
  const sound = fc.constantFrom(...messages.map(encodeRaftMessage));
  const flips = fc.array(fc.tuple(fc.nat(400), fc.nat(255)), { maxLength: 4 });
  fc.assert(
    fc.property(sound, flips, fc.nat(400), (bytes, flips, length) => {
      const bad = bytes.slice(0, length);
      for (const [at, value] of flips) if (at < bad.length) bad[at] = value;
      let message: RaftMessage;
      try {
        message = decodeRaftMessage(bad);
      } catch (error) {
        assert(error instanceof TypeError, String(error));
        return;
      }
      assert.equal(encodeRaftMessage(message).toHex(), bad.toHex());
    }),
    { numRuns: 2000 },
  );
});
