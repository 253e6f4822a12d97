/** One shard as a backup and as a primary, with a fake journal and state machine. */
import assert from "node:assert/strict";
import { tookOver } from "../../../../core/mod.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { entryBudgets } from "../flow_control/entry_budget.ts";
import { encodeRecord } from "../records/records.ts";
import { Shard } from "./shard.ts";

const a = { node: "a", copy: 1 };
const b = { node: "b", copy: 2 };
const mebibyte = 1024 * 1024;
const entry = Uint8Array.of(9);
/** With its overhead in the log, it counts as 1 MiB. */
const largeEntry = new Uint8Array(mebibyte - 32);

function recordOf(members, fields = {}) {
  const log = { peak: 2, shards: 4, durability: "disk" };
  return { version: 1, epoch: 1, lineage: 7, members, ...log, ...fields };
}

/** Shard 3 on the node `a`. It plays the shard's log, journal and state. */
class Fixture {
  readonly host = fakeHost();
  readonly budgets = entryBudgets(8192 * mebibyte);
  isFlushDue = false;
  isPlanDue = false;
  /** The entries that the state has applied, by sequence number. */
  readonly applied: number[] = [];
  /** The terms that the state has been told to lead. */
  readonly terms: unknown[] = [];
  /** The chunks of snapshots in the state. */
  chunks: Uint8Array[] = [];
  /** The sequence numbers at which the state has been stored since it was cleared. */
  checkpoints: number[] = [];
  /** The copy that the journal would name after a crash, or 0. */
  durableCopy = 0;
  readonly owner = {
    host: this.host,
    name: "cart",
    isDurable: true,
    budgets: this.budgets,
    windows: { to: () => ({ request: (_, granted) => granted({}) }) },
    flushLater: () => this.isFlushDue = true,
    planLater: () => this.isPlanDue = true,
    written: async () => {
      const { id, log } = this.shard.copy;
      const stored = this.checkpoints.at(-1) ?? this.state.sequence;
      assert.ok(id === 0 || stored >= log.base, "the journal names a state that is not stored");
      await this.host.barrier();
      this.durableCopy = id;
    },
    recovery: () => 0,
    refusal: () => undefined,
    confirmPrimary: () => undefined,
  };
  readonly state = {
    sequence: 0,
    apply: (_, sequence) => void this.applied.push(sequence),
    checkpoint: async (sequence) => {
      await this.host.barrier();
      this.checkpoints.push(sequence);
    },
    clear: async () => {
      assert.equal(this.durableCopy, 0, "a crash would leave half a state in use");
      await this.host.barrier();
      this.chunks = [];
      this.checkpoints = [];
    },
    load: async (chunk) => {
      await this.host.barrier();
      this.chunks.push(chunk);
    },
    lead: (term) => void this.terms.push(term),
  };
  readonly shard = new Shard(this.owner, 3);

  /** Returns a copy in sync whose state has applied 10 entries. */
  static backup(): Fixture {
    const fixture = new Fixture();
    fixture.shard.copy.replace(a.copy, 7, 10, 1);
    fixture.durableCopy = a.copy;
    fixture.state.sequence = 10;
    fixture.shard.attach(fixture.state);
    fixture.shard.adopt(recordOf([b, a]));
    fixture.flush();
    return fixture;
  }

  /** Returns a primary without backups that has applied the start of its term, entry 11. */
  static primary(): Fixture {
    const fixture = Fixture.backup();
    fixture.startTerm();
    fixture.shard.mayLead = true;
    fixture.flush();
    fixture.isPlanDue = false;
    return fixture;
  }

  startTerm(previous?): void {
    this.shard.lead(recordOf([a], { epoch: 2 }), previous);
    this.shard.leader.setMinCopies(1);
  }

  /** Commits entries. */
  commit(...entries: Uint8Array[]): void {
    const { copy } = this.shard;
    for (const it of entries) copy.commitTo(copy.log.push(copy.epoch, it));
    this.flush();
  }

  flush(): void {
    this.isFlushDue = false;
    this.shard.copy.skipWrites();
    this.shard.advance();
  }

  /** Like an idle log, flushes only if the shard has asked for it. */
  flushIfDue(): void {
    if (this.isFlushDue) this.flush();
  }

  /** Has the state delay all entries until the returned function is called. */
  delayEntries(): () => void {
    const { promise, resolve } = Promise.withResolvers();
    this.state.delayApply = () => promise;
    return () => {
      this.state.delayApply = undefined;
      resolve();
    };
  }
}

Deno.test("a restart recalls the record", () => {
  const { shard } = new Fixture();
  shard.loadRecord();
  shard.saveRecord();
  assert.equal(shard.record, undefined);
  shard.copy.replace(a.copy, 7, 0, 0);
  shard.copy.remember(encodeRecord(recordOf([b, a])));
  shard.loadRecord();
  assert.deepEqual(shard.record, recordOf([b, a]));
});

Deno.test("a state within the journal is kept, and its entries count as committed", async () => {
  const fixture = new Fixture();
  const { shard, state, host } = fixture;
  shard.copy.replace(a.copy, 7, 10, 1);
  shard.copy.log.push(1, entry);
  shard.attach({ ...state, sequence: 11 });
  await shard.checkpoint();
  assert.deepEqual([shard.copy.id, shard.copy.commit, shard.applied], [a.copy, 11, 11]);
  assert.deepEqual([host.lines, fixture.checkpoints], [[], []]);
});

Deno.test("a state outside the journal becomes a copy of an unknown history, unless it is empty", () => {
  for (const sequence of [0, 9, 11]) {
    const { shard, state, host } = new Fixture();
    shard.copy.replace(a.copy, 7, 10, 1);
    shard.attach({ ...state, sequence });
    const { id, lineage, log } = shard.copy;
    assert.deepEqual([id === 0, lineage, log.last], [sequence === 0, id, sequence]);
    assert.notEqual(id, a.copy);
    assert.match(host.lines[0].message, /does not match its journal/);
  }
});

Deno.test("the remains of a copy that was being replaced are no copy", () => {
  const { shard, state, host } = new Fixture();
  shard.copy.promise(1);
  shard.attach({ ...state, sequence: 5 });
  assert.deepEqual([shard.copy.id, shard.applied, host.lines], [0, 0, []]);
});

Deno.test("only a node that has or had a copy stores and reports the record", async () => {
  const stranger = new Fixture().shard;
  stranger.adopt(recordOf([b]));
  assert.equal(stranger.report(0).version, 0);

  const fixture = Fixture.backup();
  await fixture.shard.discard();
  fixture.shard.adopt(recordOf([b], { version: 2 }));
  assert.equal(fixture.shard.report(0).version, 2);
  assert.ok(fixture.isFlushDue);
});

Deno.test("a term leads once it may and has applied its start, and reports the takeover once", () => {
  const fixture = Fixture.backup();
  const { shard, host } = fixture;
  const events = [];
  host.on(tookOver, (it) => events.push(it));
  fixture.startTerm({ node: "b", planned: false });
  shard.mayLead = true;
  shard.advance();
  assert.deepEqual([shard.primary, fixture.terms], [undefined, []]);
  fixture.flushIfDue();
  assert.equal(shard.primary, shard.term);
  assert.ok(fixture.isPlanDue);
  fixture.flush();
  assert.deepEqual(fixture.terms, [shard.term]);
  assert.deepEqual(events, [{ from: "b", kind: "shards", name: "cart/3", planned: false }]);
});

Deno.test("only an unplanned takeover is a moment at which the simulator aims faults", () => {
  for (const planned of [false, true]) {
    const fixture = Fixture.backup();
    const marks = [];
    fixture.host.mark = (name) => marks.push(name);
    fixture.startTerm({ node: "b", planned });
    assert.deepEqual(marks, planned ? [] : ["shard.takenOver"]);
  }
});

Deno.test("a withheld term never leads, and one that leads already goes on", () => {
  const fixture = Fixture.backup();
  fixture.startTerm();
  fixture.shard.mayLead = true;
  fixture.shard.withholdTerm();
  fixture.flush();
  assert.equal(fixture.shard.primary, undefined);

  const { shard } = Fixture.primary();
  shard.withholdTerm();
  assert.equal(shard.term.isEnding, false);
});

Deno.test("a new shard applies nothing until it may lead", () => {
  const fixture = new Fixture();
  fixture.shard.attach(fixture.state);
  fixture.startTerm();
  fixture.flush();
  assert.deepEqual([fixture.shard.copy.commit, fixture.shard.applied], [1, 0]);
});

Deno.test("a term waits for the backups of its first record and of later ones", () => {
  const fixture = Fixture.backup();
  const { shard } = fixture;
  shard.lead(recordOf([a, b], { epoch: 2 }), undefined);
  shard.leader.setMinCopies(1);
  fixture.flush();
  assert.equal(shard.applied, 10);
  shard.adopt(recordOf([a], { epoch: 2 }));
  fixture.flush();
  assert.equal(shard.applied, 11);
});

Deno.test("another primary's record ends the term, and leaves nothing of it behind", () => {
  const fixture = Fixture.primary();
  const { shard } = fixture;
  const { signal } = shard.primary;
  shard.snapshots.set("c", 11);
  shard.adopt(recordOf([b, a], { epoch: 3 }));
  assert.match(signal.reason.message, /shard 3 of "cart": "b" took over in epoch 3/);
  assert.deepEqual([shard.leader, shard.term, shard.primary], [undefined, undefined, undefined]);
  assert.ok(fixture.isPlanDue);

  // The next term needs its own permission to lead, and waits for no learner of the last one.
  shard.lead(recordOf([a], { epoch: 4 }), undefined);
  shard.leader.setMinCopies(1);
  fixture.state.isThrottled = () => true;
  fixture.flush();
  assert.deepEqual([shard.applied, shard.primary, shard.slowedBy], [12, undefined, undefined]);
});

Deno.test("the first entry or unconfirmed read starts the placement step that waits for work", () => {
  const fixture = Fixture.primary();
  const { shard, owner } = fixture;
  const startsPlacement = (work: () => void): boolean => {
    fixture.isPlanDue = false;
    work();
    return fixture.isPlanDue;
  };
  const append = () => shard.primary.append(entry);
  const read = () => shard.primary.confirmed();
  shard.needsStepOnWork = true;
  assert.ok(startsPlacement(append));
  assert.ok(!startsPlacement(append));
  shard.needsStepOnWork = true;
  assert.ok(!startsPlacement(read));
  owner.confirmPrimary = () => Promise.resolve();
  assert.ok(startsPlacement(read));
});

Deno.test("an idle primary applies an appended entry, and tells its writer", async () => {
  const fixture = Fixture.primary();
  fixture.shard.primary.append(entry);
  fixture.flushIfDue();
  assert.deepEqual(fixture.applied, [12]);
  fixture.shard.primary.append(entry);
  const committed = fixture.shard.primary.committed();
  assert.ok(await isPending(committed));
  fixture.shard.term.seal();
  fixture.flushIfDue();
  assert.ok(!await isPending(committed));
});

Deno.test("a learner's snapshot is blamed for slow writes only while the state is throttled", () => {
  const { shard, state } = Fixture.primary();
  shard.snapshots.set("c", 11);
  assert.equal(shard.slowedBy, undefined);
  state.isThrottled = () => true;
  assert.equal(shard.slowedBy, "c");
});

Deno.test("a backup resumes when its state stops delaying an entry", async () => {
  const fixture = Fixture.backup();
  const { shard, host } = fixture;
  const release = fixture.delayEntries();
  fixture.commit(new Uint8Array(0), entry);
  fixture.flush();
  let hasResumed = false;
  shard.afterDelay().then(() => hasResumed = true);
  await host.barrier();
  assert.deepEqual([shard.applied, shard.isDelayed, shard.isBacklogged], [11, true, false]);
  assert.deepEqual([hasResumed, fixture.applied, fixture.isFlushDue], [false, [], false]);
  release();
  await host.barrier();
  fixture.flushIfDue();
  assert.deepEqual([hasResumed, fixture.applied], [true, [12]]);
  assert.deepEqual([shard.isDelayed, shard.addedBytes], [false, 1]);
});

Deno.test("a backup with over 1 MiB of delayed entries acknowledges when they are applied", () => {
  const fixture = Fixture.backup();
  const { shard } = fixture;
  fixture.commit(largeEntry, largeEntry);
  assert.deepEqual([fixture.applied, fixture.isFlushDue], [[11, 12], false]);
  const release = fixture.delayEntries();
  fixture.commit(largeEntry, largeEntry);
  assert.equal(shard.isBacklogged, true);
  release();
  fixture.flush();
  assert.deepEqual([fixture.applied, shard.isBacklogged], [[11, 12, 13, 14], false]);
  assert.ok(fixture.isFlushDue, "only a flush sends the acknowledgement");
});

Deno.test("a primary's state delays no entry", () => {
  const fixture = Fixture.primary();
  fixture.delayEntries();
  fixture.commit(entry);
  assert.deepEqual(fixture.applied, [12]);
});

Deno.test("entries are kept for an absent host within the node's budget, and returned to it", () => {
  const fixture = Fixture.backup();
  const { shard, budgets: { absent } } = fixture;
  absent.freeBytes = 2 * mebibyte;
  shard.retainBytes = 3 * mebibyte;
  fixture.commit(largeEntry, largeEntry, largeEntry);
  assert.deepEqual([shard.copy.log.base, absent.freeBytes], [11, 0]);
  shard.retainBytes = 0;
  fixture.flushIfDue();
  assert.deepEqual([shard.copy.log.base, absent.freeBytes], [13, 2 * mebibyte]);
});

/** Returns a primary whose learner `c` loads a snapshot of entry 11. */
function withLoadingLearner(): Fixture {
  const fixture = Fixture.primary();
  const { leader, snapshots } = fixture.shard;
  leader.setLearners(["c"]);
  leader.handleReject("c", { epoch: 2, round: leader.nextRound(), copy: 0 });
  snapshots.set("c", 11);
  return fixture;
}

Deno.test("entries after a learner's snapshot are kept while the node's budget lasts", () => {
  const fixture = withLoadingLearner();
  const { shard: { copy }, budgets: { learners } } = fixture;
  learners.freeBytes = 2 * mebibyte;
  fixture.commit(largeEntry, largeEntry);
  assert.deepEqual([copy.log.base, learners.freeBytes], [11, 0]);
  fixture.commit(largeEntry);
  assert.deepEqual([copy.log.base, learners.freeBytes], [14, 2 * mebibyte]);
});

Deno.test("a learner is kept 32 MiB of entries more than the size of its snapshot", () => {
  const fixture = withLoadingLearner();
  const { copy, leader, snapshotBytes } = fixture.shard;
  snapshotBytes.set(leader.progressOf("c"), 2 * mebibyte);
  fixture.commit(...Array(34).fill(largeEntry));
  assert.equal(copy.log.base, 11);
  fixture.commit(largeEntry);
  assert.equal(copy.log.base, 46);
});

Deno.test("a stopped shard returns all that it holds to the node's budgets", () => {
  const fixture = withLoadingLearner();
  const { shard, budgets } = fixture;
  const full = structuredClone(budgets);
  shard.retainBytes = mebibyte;
  shard.snapshots.set("c", 12);
  fixture.commit(largeEntry, largeEntry);
  assert.equal(budgets.absent.freeBytes, full.absent.freeBytes - mebibyte);
  assert.equal(budgets.learners.freeBytes, full.learners.freeBytes - mebibyte);
  shard.releaseBudgets();
  assert.deepEqual(budgets, full);
});

Deno.test("room in a learner's window flushes the shard", () => {
  const fixture = Fixture.primary();
  fixture.shard.catchUp.admit("c", 0, 1);
  assert.ok(fixture.isFlushDue);
});

Deno.test("concurrent checkpoints store the state once", async () => {
  const fixture = Fixture.backup();
  fixture.commit(entry);
  await Promise.all([fixture.shard.checkpoint(), fixture.shard.checkpoint()]);
  assert.deepEqual(fixture.checkpoints, [11]);
});

Deno.test("a copy leaves the journal before its state is cleared, and no checkpoint waits for that", async () => {
  const fixture = Fixture.primary();
  const { shard } = fixture;
  fixture.commit(entry);
  await shard.checkpoint();
  fixture.commit(entry);
  const discarded = shard.discard();
  await shard.checkpoint();
  assert.deepEqual([shard.copy.id, shard.term, fixture.checkpoints], [0, undefined, [12]]);
  await discarded;
  assert.deepEqual([fixture.durableCopy, fixture.checkpoints], [0, []]);
  assert.deepEqual([shard.applied, shard.addedBytes, shard.isEmpty], [0, 0, true]);
});

Deno.test("a discarded copy waits for no delayed entry", async () => {
  const fixture = Fixture.backup();
  fixture.delayEntries();
  fixture.commit(entry);
  await fixture.shard.discard();
  assert.equal(fixture.shard.isDelayed, false);
});

const snapshot = { id: 5, lineage: 7, sequence: 20, epoch: 1 };

Deno.test("a snapshot is stored before the journal names it as a copy, with the record", async () => {
  const fixture = new Fixture();
  const { shard } = fixture;
  shard.attach(fixture.state);
  shard.adopt(recordOf([b]));
  await shard.discard();
  await shard.load(new Uint8Array(3));
  assert.deepEqual([shard.isEmpty, shard.addedBytes], [false, 3]);
  await shard.install(snapshot, () => true);
  assert.equal(fixture.durableCopy, snapshot.id);
  await shard.checkpoint();
  assert.deepEqual([fixture.chunks, fixture.checkpoints], [[new Uint8Array(3)], [20]]);
  const { copy, last, version } = shard.report(0);
  assert.deepEqual([copy, last, version, shard.applied], [5, 20, 1, 20]);
});

Deno.test("an unwanted snapshot becomes no copy, and an empty one is filled by its entries", async () => {
  const fixture = Fixture.backup();
  const { shard } = fixture;
  await shard.discard();
  await shard.install(snapshot, () => false);
  assert.equal(shard.copy.id, 0);
  await shard.install(snapshot, () => true);
  assert.equal(shard.isEmpty, true);
  fixture.commit(entry);
  assert.equal(shard.isEmpty, false);
});

Deno.test("a learner that has all applied entries holds none in memory", () => {
  const fixture = withLoadingLearner();
  const { snapshots, copy } = fixture.shard;
  snapshots.set("c", 12);
  fixture.commit(entry);
  assert.equal(copy.log.base, 12);
});
