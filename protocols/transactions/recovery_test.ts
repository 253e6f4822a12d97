import assert from "node:assert/strict";
import {
  coordinatorGraceMs,
  type RecoveryStep,
  recoveryStep,
  type RecoveryView,
  resolutionRetentionMs,
  shardRecoveryStep,
  type TransactionRecord,
} from "./mod.ts";

const hourMs = 3600 * 1000;
const deletion = { record: undefined };

function record(state: TransactionRecord["state"], ...participants: string[]): TransactionRecord {
  return { state, xid: "xid", participants, timeoutMs: 0 };
}

/** By default the coordinator has failed, and all participants but `far` can be reached. */
function view(fields: Partial<RecoveryView>): RecoveryView {
  return {
    xid: "xid",
    record: undefined,
    isCurrent: true,
    isAbandoned: true,
    waitedMs: 0,
    wallMs: 0,
    reachable: new Set(["a", "b", "decider"]),
    prepared: [],
    hasCommitted: false,
    ...fields,
  };
}

/** Leaves out the undefined fields of a step. */
function actions(step: RecoveryStep): RecoveryStep {
  return Object.fromEntries(Object.entries(step).filter(([, value]) => value !== undefined));
}

function stepFor(fields: Partial<RecoveryView>): RecoveryStep {
  return actions(recoveryStep(view(fields)));
}

function shardStepFor(
  fields: Partial<RecoveryView>,
  decision?: readonly string[] | "aborted",
): RecoveryStep {
  return actions(shardRecoveryStep(view(fields), "decider", decision));
}

const commitOf = (...participants: string[]) => ({ commit: true, participants });
const abortOf = (...participants: string[]) => ({ commit: false, participants });

Deno.test("prepared work without a record is aborted at once", () => {
  assert.deepEqual(stepFor({ prepared: ["a"], isAbandoned: false }), { finish: abortOf("a") });
  assert.deepEqual(stepFor({}), {});
});

Deno.test("work without a record is in doubt if a failover may have brought it back", () => {
  const found = { prepared: ["a"], revertible: ["a"] };
  assert.deepEqual(stepFor({ ...found, unchangedMs: coordinatorGraceMs - 1 }), {});
  assert.deepEqual(stepFor({ ...found, unchangedMs: coordinatorGraceMs }), {
    write: { record: record("doubt", "a") },
  });
});

Deno.test("an open transaction is aborted once its coordinator has failed or timed out", () => {
  const open = { ...record("open", "a", "b"), timeoutMs: 500 };
  const aborted = { write: deletion, outcome: "aborted" };
  assert.deepEqual(stepFor({ record: open, isAbandoned: false, waitedMs: 499 }), {});
  assert.deepEqual(stepFor({ record: open, isAbandoned: false, waitedMs: 500 }), aborted);
  assert.deepEqual(stepFor({ record: open }), aborted);
});

Deno.test("an abort keeps its record for the participants that a failover can revert", () => {
  assert.deepEqual(stepFor({ record: record("open", "a", "b"), revertible: ["b"] }), {
    write: { record: record("aborted", "b") },
  });
});

Deno.test("a decision is left to a live coordinator for a while, and then applied", () => {
  for (const [state, finish] of [["committed", commitOf], ["aborted", abortOf]] as const) {
    const decided = { record: record(state, "a", "b"), isAbandoned: false };
    assert.deepEqual(stepFor(decided), {});
    assert.deepEqual(stepFor({ ...decided, waitedMs: coordinatorGraceMs }), {
      finish: finish("a", "b"),
      write: deletion,
      outcome: state,
    });
  }
});

Deno.test("a decision stays for participants that are out of reach or have lost work", () => {
  assert.deepEqual(stepFor({ record: record("committed", "a", "far") }), {
    finish: commitOf("a"),
    write: { record: record("committed", "far") },
  });
  assert.deepEqual(stepFor({ record: record("committed", "far") }), {});
  assert.deepEqual(stepFor({ record: { ...record("committed", "a"), lost: ["a"] } }), {});
});

Deno.test("a resolution outlives its participants, and is rewritten only once an hour", () => {
  const resolved = { ...record("committed", "a"), resolvedAt: 0 };
  const kept = { ...resolved, participants: [] };
  assert.deepEqual(stepFor({ record: resolved }).write, { record: kept });
  assert.deepEqual(stepFor({ record: kept, prepared: ["b"], unchangedMs: hourMs - 1 }), {
    finish: commitOf("b"),
  });
  assert.deepEqual(stepFor({ record: kept, unchangedMs: hourMs }), {
    write: { record: { ...kept, keptMs: hourMs } },
  });
  const expired = { wallMs: resolutionRetentionMs, unchangedMs: resolutionRetentionMs };
  assert.deepEqual(stepFor({ record: kept, ...expired }), { write: deletion });
});

Deno.test("after a restore, a doubt lists the participants that may still hold the work", () => {
  const restored = { isCurrent: false, prepared: ["a"] };
  const doubt = record("doubt", "far", "a");
  assert.deepEqual(stepFor({ ...restored, isAbandoned: false }), {});
  assert.deepEqual(stepFor({ ...restored, record: record("open", "far", "a", "b") }), {
    write: { record: doubt },
  });
  assert.deepEqual(stepFor({ ...restored, record: doubt }), {});
  assert.deepEqual(stepFor({ isCurrent: false, record: record("doubt", "a") }), {
    write: deletion,
  });
  assert.deepEqual(stepFor({ isCurrent: false }), {});
});

Deno.test("a participant that has committed resolves a doubt", () => {
  const found = { isCurrent: false, prepared: ["a"], hasCommitted: true, wallMs: 7 };
  assert.deepEqual(stepFor(found), {
    write: { record: { ...record("committed", "a"), resolvedAt: 7 } },
  });
});

Deno.test("a question to the deciding shard becomes a doubt after 30 s without an answer", () => {
  const question = record("open", "a");
  const doubt = record("doubt", "a");
  const prepared = ["a"];
  assert.deepEqual(shardStepFor({ prepared }), { write: { record: question } });
  assert.deepEqual(shardStepFor({ prepared, record: question, unchangedMs: 29_999 }), {});
  assert.deepEqual(shardStepFor({ prepared, record: question, unchangedMs: 30_000 }), {
    write: { record: doubt },
  });
  assert.deepEqual(shardStepFor({ prepared, record: doubt }), {});
});

Deno.test("the deciding shard keeps its commit until all others have applied it", () => {
  const decision = ["a", "far"];
  const prepared = ["a", "decider"];
  const answer = record("committed", "a", "far", "decider");
  assert.deepEqual(shardStepFor({ prepared }, decision), { write: { record: answer } });
  assert.deepEqual(shardStepFor({ prepared, record: answer }, decision), {
    finish: commitOf("a"),
    write: { record: record("committed", "far", "decider") },
  });
  const last = { prepared: ["decider"], record: record("committed", "decider") };
  assert.deepEqual(shardStepFor(last, decision), {
    finish: commitOf("decider"),
    write: deletion,
    outcome: "committed",
  });
});

Deno.test("the deciding shard's abort is recorded only if somebody has asked", () => {
  assert.deepEqual(shardStepFor({ record: record("open", "far"), prepared: ["a"] }, "aborted"), {
    write: { record: record("aborted", "far", "a") },
  });
  assert.deepEqual(shardStepFor({}, "aborted"), {});
});

Deno.test("a shard's answer counts as an abort only where it has ended prepared work", () => {
  const answered = { record: record("aborted", "a") };
  const step = { finish: abortOf("a"), write: deletion };
  assert.deepEqual(shardStepFor({ ...answered, prepared: ["a"] }), { ...step, outcome: "aborted" });
  assert.deepEqual(shardStepFor(answered), step);
});
