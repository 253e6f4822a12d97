/**
 * Sends the reads of a table's `getMany` as one call for each host. The first round asks as few hosts
 * as it can, since any in-sync copy answers, and later rounds ask the primaries.
 *
 * The host answers only the keys that it can read at once. One of the others is then read by a call of
 * its own, so redirects, refusals and errors need nothing new. That call waits for a failover or for
 * the routes, and the rest follow it in batches again.
 */
import { codeOf, storedKeyOf } from "../../../../core/mod.ts";
import { readableCopies } from "../../../shared/shards/local_reads.ts";
import type { CallArguments, CallPlan } from "../caller/attempts.ts";
import type { SessionCallDependencies } from "./outgoing_session_call.ts";
import { UnarySessionCall } from "./session_calls.ts";
import { type BatchResult, maxBatchKeys } from "./session_wire.ts";

/** After so many rounds of batches, each remaining key is read by a call of its own. */
const maxRounds = 8;

/** A read that waits for the others of its batch. */
interface Read extends PromiseWithResolvers<unknown> {
  readonly plan: CallPlan;
  readonly args: CallArguments;
}

/** The reads that have passed the client's middleware in this microtask, by their batch. */
const waiting = new WeakMap<object, Read[]>();

/** Makes a read together with the others that have the same `SessionAddress.batch`. */
export function readInBatch(
  deps: SessionCallDependencies,
  plan: CallPlan,
  args: CallArguments,
): Promise<unknown> {
  const batch = args.session!.batch!;
  const reads = waiting.getOrInsertComputed(batch, () => {
    queueMicrotask(() => {
      waiting.delete(batch);
      sendAll(deps, reads, 1);
    });
    return [];
  });
  const read = { plan, args, ...Promise.withResolvers<unknown>() };
  reads.push(read);
  return read.promise;
}

function sendAll(deps: SessionCallDependencies, reads: readonly Read[], round: number): void {
  const type = deps.sessions.type(reads[0].plan.target.service);
  const { routes } = type;
  const asked: string[] = [];
  // The call of a group goes where its first key leads it.
  const hostOf = (shard: number, { needsPrimary }: CallPlan): string | undefined => {
    if (needsPrimary) return routes!.owner(shard);
    const shared = readableCopies(routes!, shard).find((it) => asked.includes(it));
    if (shared !== undefined) return shared;
    const node = deps.sessions.nearerBackup(type, shard)?.peer.id ?? routes!.owner(shard);
    if (node !== undefined && !asked.includes(node)) asked.push(node);
    return node;
  };
  const groupOf = ({ plan, args }: Read): string | undefined => {
    const { key } = args.session!;
    const shard = storedKeyOf(key) === key ? routes?.shardOf(key) : undefined;
    const owner = shard === undefined ? undefined : hostOf(shard, plan);
    // Middleware may have given each read other metadata.
    const { plainMetadata } = plan;
    return owner && plainMetadata ? `${owner} ${JSON.stringify(plainMetadata)}` : owner;
  };
  for (const [group, own] of Map.groupBy(reads, groupOf)) {
    if (group === undefined || own.length === 1) {
      void sendAfterFirst(deps, own, round);
      continue;
    }
    for (let at = 0; at < own.length; at += maxBatchKeys) {
      void sendTogether(deps, own.slice(at, at + maxBatchKeys), round);
    }
  }
}

async function sendTogether(
  deps: SessionCallDependencies,
  reads: readonly Read[],
  round: number,
): Promise<void> {
  const [key, ...otherKeys] = reads.map((it) => it.args.session!.key);
  const plan = { ...reads[0].plan, takeOver: undefined };
  const args = { ...reads[0].args, session: { key, otherKeys } };
  const sinceMs = deps.clock.now();
  let results: BatchResult[];
  try {
    results = await new UnarySessionCall(deps, plan, args).result as BatchResult[];
  } catch (error) {
    // The host takes no batch, or this node reloads, which single calls outlast.
    const goesOnAlone = codeOf(error) === "invalid_argument" || codeOf(error) === "closed";
    if (!goesOnAlone) return reads.forEach((it) => it.reject(error));
    return withTimeLeft(deps, reads, sinceMs).forEach((it) => sendAlone(deps, it));
  }
  const unanswered: Read[] = [];
  for (const [at, read] of reads.entries()) {
    const result = results[at];
    if (result) read.resolve(result[0]);
    else unanswered.push({ ...read, plan: { ...read.plan, needsPrimary: true } });
  }
  if (unanswered.length === 0) return;
  await sendAfterFirst(deps, withTimeLeft(deps, unanswered, sinceMs), round);
}

/** Sends the first read alone. If it succeeds, the others can be routed, and get another round. */
async function sendAfterFirst(
  deps: SessionCallDependencies,
  [first, ...others]: readonly Read[],
  round: number,
): Promise<void> {
  const sinceMs = deps.clock.now();
  sendAlone(deps, first);
  if (others.length === 0) return;
  const hasSucceeded = await first.promise.then(() => true, () => false);
  const later = withTimeLeft(deps, others, sinceMs);
  if (hasSucceeded && round < maxRounds) sendAll(deps, later, round + 1);
  else later.forEach((it) => sendAlone(deps, it));
}

/** Takes the time that has passed from the reads' timeouts. */
function withTimeLeft(
  deps: SessionCallDependencies,
  reads: readonly Read[],
  sinceMs: number,
): Read[] {
  const passedMs = deps.clock.now() - sinceMs;
  return reads.map((it) => ({
    ...it,
    plan: { ...it.plan, timeoutMs: it.plan.timeoutMs - passedMs },
  }));
}

function sendAlone(deps: SessionCallDependencies, { plan, args, resolve, reject }: Read): void {
  try {
    resolve(new UnarySessionCall(deps, plan, args).result);
  } catch (error) {
    reject(error);
  }
}
