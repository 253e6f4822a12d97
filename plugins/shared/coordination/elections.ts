/**
 * Leader election on top of a lock.
 *
 * The candidate that holds the lock leads until its work ends, the lock may be lost, or it
 * withdraws. It then queues again, after a backoff that grows while its work keeps failing.
 *
 * A term also ends when a restore raises the epochs, because a system that saw those of the lost
 * cluster would refuse this leader for ever.
 */
import {
  abortSafely,
  asPromise,
  backOff,
  type Candidacy,
  codeOf,
  errorFields,
  inCleanContext,
  type Leadership,
  type Lock,
  MycnetError,
} from "../../../core/mod.ts";
import { decodeFloor, floorRecord } from "../backup/records.ts";
import { untilEnd } from "./ending.ts";
import { followKey } from "./follow_key.ts";
import { type LockSetup, takeLock } from "./locks.ts";
import { checkLockName } from "./names.ts";

/** The backoff between terms. */
const pauses = { initial: 1000, cap: 30_000, least: 0.5 };

/** Joins an election. @param run the leader's work. When it ends, another candidate takes over. */
export function joinElection(
  { host, engine, owner }: LockSetup,
  name: string,
  run: (leadership: Leadership) => unknown,
): Candidacy {
  checkLockName(name);
  const withdrawn = new AbortController();
  const { signal } = withdrawn;
  const setup: LockSetup = { host, engine, owner, prefix: "election/" };
  let ending: Promise<void> | undefined;
  let won: Lock | undefined;
  let isAtWork = false;

  /** Waits for the lock and serves one term. @returns false after an error. */
  const serveTerm = async (): Promise<boolean> => {
    try {
      await using lock = await takeLock(setup, name, { signal });
      const { entries: [floor] } = await engine.read(floorRecord.table, {
        key: floorRecord.key,
        signal,
      });
      if (signal.aborted || !lock.held || lock.epoch < decodeFloor(floor?.value)) return true;
      using outdated = watchFloor(setup, lock.epoch);
      won = lock;
      host.log.info("This node was elected leader", { election: name, epoch: lock.epoch });
      // The lock is kept until the work has ended, also when this node withdraws.
      const leadership: Leadership = {
        signal: AbortSignal.any([lock.signal, signal, outdated.signal]),
        epoch: lock.epoch,
        fence: lock.fence,
      };
      isAtWork = true;
      try {
        await asPromise(inCleanContext(() => run(leadership)));
      } finally {
        isAtWork = false;
      }
      return true;
    } catch (error) {
      if (signal.aborted || codeOf(error) === "lease_lost") return true;
      const message = won !== undefined
        ? "The leader callback of an election failed"
        : "This node temporarily cannot take part in an election";
      host.log.warn(message, { election: name, ...errorFields(error) });
      return false;
    } finally {
      won = undefined;
    }
  };
  const work = (async () => {
    for (let failures = 0; !signal.aborted;) {
      failures = await serveTerm() ? 0 : failures + 1;
      await backOff(host, pauses, failures, signal);
    }
  })();
  return {
    get elected() {
      return won?.held ?? false;
    },
    async [Symbol.asyncDispose]() {
      abortSafely(withdrawn, undefined, (error) => {
        const fields = { election: name, ...errorFields(error) };
        host.log.error("A leadership abort listener threw", fields);
      });
      await (ending ??= untilEnd(host, work, { election: name }, () => isAtWork));
    },
  };
}

/** Returns a signal that aborts once a restore has raised the epochs above this one. */
function watchFloor(
  { host, engine }: LockSetup,
  epoch: number,
): Disposable & { readonly signal: AbortSignal } {
  const outdated = new AbortController();
  const watch = followKey(host, engine, floorRecord, (value) => {
    if (epoch >= decodeFloor(value)) return;
    const reason = new MycnetError("lease_lost", "a restore has raised the epochs of leaderships");
    abortSafely(outdated, reason, (error) => {
      host.log.error("A leadership abort listener threw", errorFields(error));
    });
  });
  return { signal: outdated.signal, [Symbol.dispose]: () => watch[Symbol.dispose]() };
}
