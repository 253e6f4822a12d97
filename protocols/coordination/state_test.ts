import assert from "node:assert/strict";
import fc from "fast-check";
import {
  type CoordinationCommand,
  coordinationLimits,
  CoordinationState,
  decodeCommands,
  encodeCommands,
  encodeSnapshot,
  recoveredSnapshot,
  SnapshotReader,
  type Transaction,
} from "./mod.ts";
import { bytes, put, Writer } from "../../tests/doubles/protocols/coordination.ts";

const keys = (state: CoordinationState, table: string) => state.list(table).map(({ key }) => key);

Deno.test("who writes what nobody has written since he looked wins, and who comes later learns that he lost", () => {
  const writer = new Writer();
  const seen = writer.put("settings", "limit", "10").outcome.revision;
  const change = (text: string): Transaction => ({
    if: [{ table: "settings", key: "limit", revision: seen }],
    then: [put("settings", "limit", text)],
  });
  assert.equal(writer.commit(change("20")).outcome.held, true);
  const late = writer.commit(change("30"));
  assert.equal(late.outcome.held, false);
  assert.equal(late.change, undefined);
  const { value, created, revision } = writer.state.get("settings", "limit")!;
  assert.deepEqual([value, created, revision], [bytes("20"), seen, seen + 1]);
});

Deno.test("a transaction writes all that it says at one revision, or the other thing", () => {
  const writer = new Writer();
  const move: Transaction = {
    if: [{ table: "accounts", key: "a", revision: 0 }, { table: "log", revision: 0 }],
    then: [put("accounts", "a", "1"), put("accounts", "b", "2")],
    else: [put("log", "again", ""), { table: "accounts", key: "a" }],
  };
  const first = writer.commit(move);
  assert.deepEqual(first.change?.entries.map((it) => it.key), ["a", "b"]);
  const second = writer.commit(move);
  assert.equal(second.outcome.held, false);
  assert.deepEqual(keys(writer.state, "accounts"), ["b"]);
  assert.deepEqual(new Set(second.change!.entries.map((it) => it.revision)).size, 1);
});

Deno.test("what is bound to one node another can neither replace nor delete", () => {
  const a = new Writer();
  const b = new Writer(a.state, "b");
  a.put("lock", "x", "", true);
  assert.equal(b.put("lock", "x").outcome.refused, "bound");
  assert.equal(b.commit({ then: [{ table: "lock", key: "x" }] }).outcome.refused, "bound");
  const free: Transaction = { if: [{ table: "lock", revision: 0 }], then: [put("lock", "x")] };
  assert.equal(b.commit(free).outcome.refused, undefined, "what is not written is not refused");
  new Writer(a.state, "a").commit({ then: [{ table: "lock", key: "x" }] });
  assert.deepEqual(keys(a.state, "lock"), [], "the same node, which has lost its session");
});

Deno.test("who opens sessions without end gets few, and leaves the rest for others", () => {
  const state = new CoordinationState();
  const open = (owner: string) => state.apply({ kind: "open", owner, ttlMs: 1000 }).outcome;
  let own = 0;
  while (open("greedy").refused === undefined) own++;
  assert.equal(own, coordinationLimits.ownSessions);
  assert.equal(open("modest").refused, undefined);
  state.apply({ kind: "close", sessions: [...state.sessions].map(({ id }) => id) });
  assert.equal(open("greedy").refused, undefined);
});

Deno.test("a whole table can be compared with nothing, so the first to write is known by one commit", () => {
  const a = new Writer();
  const b = new Writer(a.state, "b");
  const queue = (key: string): Transaction => ({
    if: [{ table: "lock", revision: 0 }],
    then: [put("lock", key, "", true)],
    else: [put("lock", key, "", true)],
  });
  assert.equal(a.commit(queue("a")).outcome.held, true);
  assert.equal(b.commit(queue("b")).outcome.held, false);
  assert.deepEqual(keys(a.state, "lock"), ["a", "b"]);
});

Deno.test("a key keeps its place in its table when it is written again, and loses it when it was away", () => {
  const writer = new Writer();
  for (const key of ["a", "b", "c", "a"]) writer.put("queue", key, key);
  assert.deepEqual(keys(writer.state, "queue"), ["a", "b", "c"]);
  writer.commit({ then: [{ table: "queue", key: "a" }] });
  writer.put("queue", "a");
  assert.deepEqual(keys(writer.state, "queue"), ["b", "c", "a"]);
});

Deno.test("a commit that is in the log twice is applied once, and answered alike", () => {
  const writer = new Writer();
  const command = writer.next({ if: [{ table: "t", revision: 0 }], then: [put("t", "k")] });
  const first = writer.state.apply(command);
  const second = writer.state.apply(command);
  assert.deepEqual(second.outcome, first.outcome);
  assert.equal(second.change, undefined);
  writer.put("t", "k");
  assert.equal(writer.state.apply(command).outcome.refused, "answered");
});

Deno.test("a session has as many commits without an answer as there is room for, whatever it claims", () => {
  const writer = new Writer();
  const commit = (sequence: number, answered: number) =>
    writer.state.apply({
      kind: "commit",
      session: writer.session,
      sequence,
      answered,
      transaction: { then: [put("t", String(sequence))] },
    }).outcome.refused;
  const { unanswered } = coordinationLimits;
  for (let i = 1; i <= unanswered; i++) assert.equal(commit(i, 1), undefined);
  assert.equal(commit(unanswered + 1, 1), "full");
  assert.equal(commit(unanswered + 1, 2), undefined);
  assert.equal(commit(2 ** 50, 2 ** 50), undefined);
  assert.equal(commit(5, 5), "answered");
  assert.equal(writer.state.snapshot().sessions[0]!.outcomes.length, 1);
});

Deno.test("what is bound to a session ends with it, at one revision, and nothing else does", () => {
  const a = new Writer();
  const b = new Writer(a.state, "a"); // The same node, after a restart.
  a.put("lock", "a", "", true);
  a.put("lock", "taken over", "", true);
  a.put("lock", "kept", "");
  b.put("lock", "taken over", "", true);
  a.put("members", "a", "", true);
  const { change } = a.close();
  assert.deepEqual(change!.entries.map((it) => it.key), ["a", "a"]);
  assert.deepEqual(keys(a.state, "lock"), ["taken over", "kept"]);
  assert.equal(a.put("lock", "a").outcome.refused, "no_session");
  assert.equal(a.close().change, undefined);
});

Deno.test("a full state takes no more, and lets go", () => {
  const writer = new Writer();
  const value = new Uint8Array(coordinationLimits.valueBytes);
  const write = (key: string) => writer.commit({ then: [{ table: "t", key, value }] }).outcome;
  let count = 0;
  while (write(`${count}`).refused === undefined) count++;
  assert.equal(write("more").refused, "full");
  assert.equal(writer.put("t", "0", "smaller").outcome.refused, undefined);
  assert.ok(writer.state.bytes <= coordinationLimits.stateBytes);
  for (let i = 0; i < count; i++) writer.commit({ then: [{ table: "t", key: `${i}` }] });
  assert.ok(writer.state.bytes < 1000);
});

/** Commands of three sessions about few keys, so that they meet. */
const commands = fc.array(
  fc.oneof(
    {
      weight: 1,
      arbitrary: fc.record({
        kind: fc.constant("open" as const),
        owner: fc.constantFrom("a", "b"),
        ttlMs: fc.constant(5000),
      }),
    },
    {
      weight: 1,
      arbitrary: fc.record({
        kind: fc.constant("close" as const),
        sessions: fc.array(fc.integer({ min: 1, max: 20 }), { maxLength: 2 }),
      }),
    },
    {
      weight: 8,
      arbitrary: fc.record({
        kind: fc.constant("commit" as const),
        session: fc.integer({ min: 1, max: 8 }),
        sequence: fc.integer({ min: 1, max: 20 }),
        answered: fc.integer({ min: 0, max: 10 }),
        transaction: fc.record({
          if: fc.array(
            fc.record({
              table: fc.constantFrom("t", "u"),
              key: fc.constantFrom("x", "y", undefined),
              revision: fc.nat(4),
            }),
            { maxLength: 1 },
          ),
          then: writes(),
          else: writes(),
        }),
      }),
    },
  ),
  { maxLength: 60 },
);

function writes() {
  const write = fc.record({
    table: fc.constantFrom("t", "u"),
    key: fc.constantFrom("x", "y", "z"),
    value: fc.option(fc.uint8Array({ maxLength: 3 }), { nil: undefined }),
    bound: fc.boolean(),
  });
  return fc.uniqueArray(write, { maxLength: 3, selector: ({ table, key }) => table + key });
}

Deno.test("voters that read the log, and one that began half-way with a snapshot, are the same", () => {
  fc.assert(fc.property(commands, fc.nat(60), (log: CoordinationCommand[], at) => {
    const [whole, restored] = [new CoordinationState(), new CoordinationState()];
    let late = restored;
    log.forEach((command, index) => {
      if (index === at) {
        const reader = new SnapshotReader();
        for (const piece of encodeSnapshot(late.snapshot())) reader.add(piece);
        late = new CoordinationState(reader.end());
      }
      const [read] = decodeCommands(encodeCommands([command]));
      assert.deepEqual(late.apply(read!), whole.apply(command));
    });
    assert.deepEqual(late.snapshot(), whole.snapshot());
    assert.equal(late.bytes, whole.bytes);
  }));
});

Deno.test("a group that begins anew has the tables, no locks, and revisions above all that were told", () => {
  const writer = new Writer();
  writer.put("settings", "limit", "10");
  const backup = writer.state.snapshot();
  writer.put("lock/x", "a", "", true);
  const present = { ...writer.state.snapshot(), recoveries: 3 };
  const begun = new CoordinationState(recoveredSnapshot(backup, present, "new", 0));
  assert.deepEqual(begun.origin, { group: "new", recoveries: 4 });
  assert.deepEqual([...begun.tables], ["settings", "recovery"]);
  assert.ok(
    new Writer(begun).put("settings", "limit").outcome.revision > present.revision + 2 ** 31,
  );
  const again = new CoordinationState(recoveredSnapshot(present, present, "new", 0));
  assert.deepEqual([...again.tables], ["settings", "recovery"], "without what was bound");
});

Deno.test("a backup that is restored a second time, with all else lost, repeats no revision", () => {
  const backup = new Writer().state.snapshot();
  const restore = (day: number) =>
    recoveredSnapshot(backup, { recoveries: 0, revision: 0 }, "new", 1.8e12 + day * 86_400_000);
  assert.ok(restore(1).revision > restore(0).revision + 2 ** 32);
  assert.ok(Number.isSafeInteger(restore(1e6).revision + 2 ** 50));
});

Deno.test("a snapshot is in small pieces, however many answers its sessions have left", () => {
  const outcomes = Array.from(
    { length: 1024 },
    (_, i) => [2 ** 50 + i, { revision: 1, held: true }] as const,
  );
  const sessions = Array.from({ length: 100 }, (_, i) => (
    { id: i + 1, owner: `${i}`, ttlMs: 1000, answered: 2 ** 50, outcomes }
  ));
  const snapshot = { ...new CoordinationState().snapshot(), sessions };
  const reader = new SnapshotReader();
  for (const piece of encodeSnapshot(snapshot)) {
    assert.ok(piece.length < 500_000, `${piece.length} bytes`);
    reader.add(piece);
  }
  assert.deepEqual(reader.end(), snapshot);
});

Deno.test("a full table leaves room for others, and nobody fills the room of others' locks", () => {
  const greedy = new Writer();
  const modest = new Writer(greedy.state, "b");
  let count = 0;
  const fill = (table: () => string, bound: boolean) => {
    for (let bytes = coordinationLimits.valueBytes; bytes >= 1; bytes /= 2) {
      const value = new Uint8Array(bytes);
      const next = () => ({ then: [{ table: table(), key: `${count++}`, value, bound }] });
      while (greedy.commit(next()).outcome.refused === undefined);
    }
  };
  fill(() => "store", false);
  assert.equal(modest.put("cron", "job", "x".repeat(500)).outcome.refused, undefined);
  fill(() => `${count}`, false);
  fill(() => `${count}`, true);
  assert.equal(modest.put("lock/x", "b", "x".repeat(500), true).outcome.refused, undefined);
});
