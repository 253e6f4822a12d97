/**
 * The commit of a sole participant that cannot prepare its work, such as PostgreSQL after NOTIFY.
 *
 * The participant's own commit is the decision. Nothing records it, so a lost response leaves the
 * outcome unknown. That is why two-phase commit is tried first.
 */
import { errorFields, type Host, MycnetError, raceTimeout, textOf } from "../../../core/mod.ts";
import type { Attempt, OnePhaseBranch } from "./attempt.ts";
import { type CommitProtocol, completionMs } from "./commit.ts";

/** Returns the commit of an attempt, or undefined if it needs two phases. */
export function onePhaseCommit(host: Host, attempt: Attempt): CommitProtocol | undefined {
  const [branch] = attempt.branches.values();
  if (attempt.branches.size !== 1 || branch.onePhase === undefined) return undefined;
  const { onePhase } = branch;
  const release = (): void => {
    Promise.try(() => branch.release?.()).catch((error) => {
      host.log.debug("Could not end a transaction's branch", errorFields(error));
    });
  };
  return {
    prepare: () => attempt.race(onePhase.validate()),
    decide: () =>
      decide(host, attempt, onePhase).catch((error) => {
        release();
        throw error;
      }),
    commit: release,
  };
}

async function decide(host: Host, attempt: Attempt, branch: OnePhaseBranch): Promise<boolean> {
  const limitMs = Math.ceil(Math.max(completionMs, attempt.deadline()));
  try {
    return await raceTimeout(host, limitMs, branch.commit(), () => {
      throw new MycnetError("timeout", `no response in ${limitMs} ms`);
    });
  } catch (cause) {
    const [name] = attempt.branches.keys();
    const message = `the outcome of transaction ${attempt.id} is unknown: "${name}" did not ` +
      `confirm the commit (${textOf(cause)})`;
    throw new MycnetError("transaction_unknown", message, {
      cause,
      remedy: "Look for its changes in the database before you run it again.",
    });
  }
}
