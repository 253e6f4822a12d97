/** Attempts and branches for the tests of the commit protocols. */
import { transactionId } from "@mycnet/protocols/transactions";
import type { Host } from "../../../core/mod.ts";
import { Attempt, type AttemptSetup, type Branch } from "./attempt.ts";

/** Returns an attempt with these branches, and with 1 s left. */
export function attemptWith(host: Host, branches: Record<string, Branch>, age = 1): Attempt {
  const id = transactionId(age, "0123456789abcdef", 1);
  const attempt = new Attempt({ host } as AttemptSetup, id, 1, () => 1000);
  for (const [name, branch] of Object.entries(branches)) attempt.branches.set(name, branch);
  return attempt;
}

/** A branch that lists the steps which it was asked for. */
export interface TracedBranch extends Branch {
  readonly steps: string[];
}

/** Returns the branch of a database. Its steps succeed, unless `behaviour` replaces them. */
export function database(behaviour: Partial<Branch> = {}): TracedBranch {
  const steps: string[] = [];
  return {
    blocksReaders: false,
    ...behaviour,
    steps,
    prepare(xid) {
      steps.push("prepare");
      return behaviour.prepare?.(xid);
    },
    commit(xid) {
      steps.push("commit");
      return behaviour.commit?.(xid);
    },
    abort(xid) {
      steps.push("abort");
      return behaviour.abort?.(xid) ?? Promise.resolve(true);
    },
    release() {
      steps.push("release");
      return behaviour.release?.();
    },
  };
}

/** Like `database`, for a shard. */
export function shard(behaviour: Partial<Branch> = {}): TracedBranch {
  const { release: _, ...branch } = database({ blocksReaders: true, ...behaviour });
  return branch;
}

/** A step that gets no response. */
export function hang(): Promise<never> {
  return new Promise(() => {});
}
