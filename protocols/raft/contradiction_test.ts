import assert from "node:assert/strict";
import type { LogPosition, RaftEntry } from "./entry.ts";
import { RaftMachine } from "./machine.ts";
import type { RaftMessage } from "./messages.ts";
import { members } from "../../tests/doubles/protocols/raft.ts";
import type { RaftCommitted } from "./types.ts";

const membership = { members: members([1, 2, 3]) };
const header = { from: 2, to: 1, term: 9 };
const at = (index: number, term: number): LogPosition => ({ index, term });

function entry(index: number, term: number, byte = 0): RaftEntry {
  return { index, term, kind: "command", payload: Uint8Array.of(byte) };
}

/** A restarted member with a snapshot up to 10, and the entries 11 to 13. */
function member(committed: RaftCommitted = at(12, 4), restartWaitMs = 0): RaftMachine {
  const stored = {
    ballot: { term: 5, vote: 0 },
    snapshot: { ...at(10, 3), membership },
    entries: [entry(11, 3), entry(12, 4), entry(13, 5)],
    committed,
  };
  return new RaftMachine({ id: 1, stored, random: () => 0.5, config: { restartWaitMs } }, 0);
}

function append(previous: LogPosition, ...entries: RaftEntry[]): RaftMessage {
  return { type: "append_request", ...header, previous, commitIndex: 0, round: 0, entries };
}

function snapshot(position: LogPosition): RaftMessage {
  const piece = { snapshot: { ...position, membership }, offset: 0, bytes: new Uint8Array() };
  return { type: "snapshot_request", ...header, piece: { ...piece, last: true } };
}

function voteRequest(term: number): RaftMessage {
  return { type: "vote_request", ...header, term, pre: true, transfer: false, last: at(99, 5) };
}

function contradictionOf(message: RaftMessage, raft = member()): number | undefined {
  raft.handleMessage(message, 1);
  return raft.committed.contradictedAt;
}

Deno.test("a leader that differs in a committed entry is noticed", () => {
  assert.equal(contradictionOf(append(at(12, 9))), 12);
  assert.equal(contradictionOf(append(at(11, 3), entry(12, 9))), 12);
  assert.equal(contradictionOf(append(at(11, 3), entry(12, 4, 1))), 12);
  assert.equal(contradictionOf(append(at(5, 2), entry(6, 9))), 6);
  assert.equal(contradictionOf(append(at(20, 3))), 12);
  assert.equal(contradictionOf(snapshot(at(11, 9))), 11);
});

Deno.test("repeats, compacted entries, snapshots and uncommitted conflicts are no contradiction", () => {
  const harmless = [
    append(at(0, 0)),
    append(at(8, 2), entry(9, 2), entry(10, 3), entry(11, 3), entry(12, 4)),
    append(at(12, 4), entry(13, 9)),
    append(at(13, 4)),
    append(at(50, 9)),
    snapshot(at(7, 2)),
    snapshot(at(12, 4)),
    snapshot(at(50, 9)),
  ];
  for (const message of harmless) assert.equal(contradictionOf(message), undefined);
});

Deno.test("a stored commit position that the log does not have is ignored", () => {
  for (const stale of [at(12, 2), at(40, 5), at(3, 1)]) {
    const raft = member({ ...stale, contradictedAt: 1 });
    assert.equal(contradictionOf(append(at(11, 3), entry(12, 9)), raft), undefined);
  }
});

Deno.test("a contradicted member keeps its log and is silent, also after a restart", () => {
  const first = member();
  contradictionOf(append(at(11, 3), entry(12, 9)), first);
  for (const raft of [first, member(first.committed)]) {
    raft.handleMessage(voteRequest(10), 5000);
    raft.handleMessage(append(at(13, 5), entry(14, 9)), 5000);
    raft.handleTimer(60_000);
    const output = raft.takeOutput();
    if (output?.write) raft.handlePersisted(output.write.sequence, 60_000);
    assert.deepEqual([...output?.messages ?? [], ...raft.takeOutput()?.messages ?? []], []);
    assert.deepEqual(raft.last, at(13, 5));
  }
});

Deno.test("an election without an absent voter skips the terms that it may know", () => {
  const termAfterWait = (heard: number[]) => {
    const raft = member(at(12, 4), 3000);
    for (const from of heard) raft.handleMessage({ ...voteRequest(5), from }, 1);
    raft.handleTimer(10_000);
    return raft.term;
  };
  assert.ok(termAfterWait([2]) >= 105);
  assert.equal(termAfterWait([2, 3]), 5);
  assert.equal(termAfterWait([]), 5);
});
