import assert from "node:assert/strict";
import { tookOver } from "../../../../core/mod.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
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

/** Shard 3 on the node `a`. It notes what the shard asks of its log and of its state. */
class Fixture {
  readonly host = fakeHost();
  readonly budgets = entryBudgets(8192 * mebibyte);
  #calls: string[] = [];
  readonly owner = {
    host: this.host,
    name: "cart",
    isDurable: true,
    budgets: this.budgets,
    windows: { to: () => ({ request: (_, granted) => granted({}) }) },
    flushLater: () => this.#note("flush"),
    planLater: () => this.#note("plan"),
    written: () => this.#slowly("written"),
    recovery: () => 0,
    refusal: () => undefined,
    confirmPrimary: () => undefined,
  };
  readonly state = {
    sequence: 0,
    apply: (_, sequence) => this.#note(`apply ${sequence}`),
    checkpoint: (sequence) => this.#slowly(`checkpoint ${sequence}`),
    clear: () => this.#slowly("clear"),
    load: () => this.#slowly("load"),
    lead: () => this.#note("lead"),
  };
  readonly shard = new Shard(this.owner, 3);

  /** Returns a copy in sync whose state has applied 10 entries. */
  static backup(): Fixture {
    const fixture = new Fixture();
    fixture.shard.copy.replace(a.copy, 7, 10, 1);
    fixture.state.sequence = 10;
    fixture.shard.attach(fixture.state);
    fixture.shard.adopt(recordOf([b, a]));
    fixture.takeCalls();
    return fixture;
  }

  /** Returns a primary without backups that has applied the start of its term, entry 11. */
  static primary(): Fixture {
    const fixture = Fixture.backup();
    fixture.startTerm();
    fixture.shard.mayLead = true;
    fixture.flush();
    fixture.takeCalls();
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
    this.shard.copy.skipWrites();
    this.shard.advance();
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

  takeCalls(): string[] {
    return this.#calls.splice(0);
  }

  #note(call: string): void {
    this.#calls.push(call);
  }

  async #slowly(call: string): Promise<void> {
    await this.host.barrier();
    this.#note(call);
  }
}

Deno.test("a restart recalls the record", () => {
  const { shard } = new Fixture();
  shard.recall();
  shard.remember();
  assert.equal(shard.record, undefined);
  shard.copy.replace(a.copy, 7, 0, 0);
  shard.copy.remember(encodeRecord(recordOf([b, a])));
  shard.recall();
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
  assert.deepEqual([host.lines, fixture.takeCalls()], [[], []]);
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
  fixture.takeCalls();
  fixture.shard.adopt(recordOf([b], { version: 2 }));
  assert.deepEqual([fixture.shard.report(0).version, fixture.takeCalls()], [2, ["flush"]]);
});

Deno.test("a term leads once it may and has applied its start, and reports the takeover once", () => {
  const fixture = Fixture.backup();
  const { shard, host } = fixture;
  const events = [];
  host.on(tookOver, (it) => events.push(it));
  fixture.startTerm({ node: "b", planned: false });
  shard.mayLead = true;
  shard.advance();
  assert.deepEqual([shard.primary, fixture.takeCalls()], [undefined, ["flush"]]);
  fixture.flush();
  fixture.flush();
  assert.deepEqual([shard.primary, fixture.takeCalls()], [shard.term, ["lead", "plan"]]);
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
  assert.deepEqual([shard.leader, shard.term, shard.mayLead], [undefined, undefined, false]);
  assert.deepEqual([shard.snapshots.size, fixture.takeCalls()], [0, ["plan", "flush"]]);
});

Deno.test("the first entry or unconfirmed read starts the placement step that waits for work", () => {
  const fixture = Fixture.primary();
  const { shard, owner } = fixture;
  shard.plansOnWork = true;
  shard.primary.append(entry);
  shard.primary.append(entry);
  assert.deepEqual(fixture.takeCalls(), ["flush", "plan", "flush"]);
  shard.plansOnWork = true;
  shard.primary.confirmed();
  assert.deepEqual(fixture.takeCalls(), []);
  owner.confirmPrimary = () => Promise.resolve();
  shard.primary.confirmed();
  assert.deepEqual(fixture.takeCalls(), ["plan"]);
});

Deno.test("a learner's snapshot is blamed for slow writes only while the state is throttled", () => {
  const { shard, state } = Fixture.primary();
  shard.snapshots.set("c", 11);
  assert.equal(shard.slowedBy, undefined);
  state.isThrottled = () => true;
  assert.equal(shard.slowedBy, "c");
});

Deno.test("a backup resumes once when its state stops delaying an entry", async () => {
  const fixture = Fixture.backup();
  const { shard, host } = fixture;
  const release = fixture.delayEntries();
  fixture.commit(new Uint8Array(0), entry);
  fixture.flush();
  let hasResumed = false;
  shard.afterDelay().then(() => hasResumed = true);
  await host.barrier();
  assert.deepEqual([shard.applied, shard.isDelayed, shard.isBacklogged], [11, true, false]);
  assert.deepEqual([hasResumed, fixture.takeCalls()], [false, []]);
  release();
  await host.barrier();
  fixture.flush();
  assert.deepEqual([hasResumed, fixture.takeCalls()], [true, ["flush", "apply 12"]]);
  assert.deepEqual([shard.isDelayed, shard.addedBytes], [false, 1]);
});

Deno.test("a backup with over 1 MiB of delayed entries acknowledges when they are applied", () => {
  const fixture = Fixture.backup();
  const { shard } = fixture;
  fixture.commit(largeEntry, largeEntry);
  assert.deepEqual(fixture.takeCalls(), ["apply 11", "apply 12"]);
  const release = fixture.delayEntries();
  fixture.commit(largeEntry, largeEntry);
  assert.equal(shard.isBacklogged, true);
  release();
  fixture.flush();
  assert.deepEqual(fixture.takeCalls(), ["apply 13", "apply 14", "flush"]);
});

Deno.test("a primary's state delays no entry", () => {
  const fixture = Fixture.primary();
  fixture.delayEntries();
  fixture.commit(entry);
  assert.deepEqual(fixture.takeCalls(), ["apply 12"]);
});

Deno.test("entries are kept for an absent host within the node's budget, and returned to it", () => {
  const fixture = Fixture.backup();
  const { shard, budgets: { absent } } = fixture;
  absent.freeBytes = 2 * mebibyte;
  shard.retainBytes = 3 * mebibyte;
  assert.deepEqual(fixture.takeCalls(), []);
  fixture.commit(largeEntry, largeEntry, largeEntry);
  assert.deepEqual([shard.copy.log.base, absent.freeBytes], [11, 0]);
  fixture.takeCalls();
  shard.retainBytes = 0;
  assert.deepEqual(fixture.takeCalls(), ["flush"]);
  fixture.flush();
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
  assert.deepEqual(fixture.takeCalls(), ["flush"]);
});

Deno.test("concurrent checkpoints store the state once", async () => {
  const fixture = Fixture.backup();
  fixture.commit(entry);
  await Promise.all([fixture.shard.checkpoint(), fixture.shard.checkpoint()]);
  assert.deepEqual(fixture.takeCalls(), ["apply 11", "checkpoint 11"]);
});

Deno.test("a copy leaves the journal before its state is cleared, and no checkpoint waits for that", async () => {
  const fixture = Fixture.primary();
  const { shard } = fixture;
  fixture.commit(entry);
  fixture.takeCalls();
  const discarded = shard.discard();
  await shard.checkpoint();
  assert.deepEqual([shard.copy.id, shard.term, fixture.takeCalls()], [0, undefined, ["plan"]]);
  await discarded;
  assert.deepEqual(fixture.takeCalls(), ["written", "clear"]);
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
  fixture.takeCalls();
  await shard.load(new Uint8Array(3));
  assert.deepEqual([shard.isEmpty, shard.addedBytes], [false, 3]);
  await shard.install(snapshot, () => true);
  await shard.checkpoint();
  assert.deepEqual(fixture.takeCalls(), ["load", "checkpoint 20", "written"]);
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
