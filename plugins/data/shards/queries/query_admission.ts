/**
 * Admission control for queries, counts and listings: only as many run as can finish in time.
 *
 * The others wait by the rule of `plugins/shared/calls/wait_queue.ts`. Admission happens at both ends:
 * - A host admits each request, which protects it from all callers.
 * - A caller admits each whole query. A query needs the answers of all hosts, so if only the hosts
 *   shed load, each would refuse different queries and hardly any would complete.
 */
import type { Priority } from "@mycnet/protocols/frame";
import {
  abortedError,
  CallError,
  codeOf,
  currentCall,
  type Deadline,
  Deadlines,
  FairShareQuota,
  type Host,
  MycnetError,
  onAbort,
  statedReason,
  withCallSignal,
} from "../../../../core/mod.ts";
import { type Waiter, WaitQueue } from "../../../shared/calls/wait_queue.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import { workRefused } from "../../../shared/node/refused_work.ts";
import { ConcurrencyLimit } from "./concurrency_limit.ts";

/** The most waiting queries of one caller. The total for all callers is twice this. */
export const maxWaiting = 32_768;
/** Beyond this many kinds, the least recently used one is forgotten, along with its limit. */
const maxKinds = 1024;
/**
 * A query without progress for this long frees its slot, in ms. It may be waiting for a failover.
 */
const stalledMs = 1000;

/** A query that asks for admission. */
export interface QueryRequest {
  /** Queries of one kind share a limit. It names them in errors, as in `counts of ticket`. */
  readonly kind: string;
  /** The node that asks. */
  readonly caller: string;
  /** The gateway's client for whom it asks. */
  readonly client?: string | undefined;
  readonly priority?: Priority | undefined;
  /** True for a later page, whose refusal would waste the earlier ones. */
  readonly isContinued?: boolean;
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

/** A query that may run. */
export interface AdmittedQuery {
  /** The rest of its timeout at its admission. */
  readonly leftMs: number;
  /** Keeps the slot of a long query. */
  noteProgress(): void;
}

/** The queries of one kind. */
interface Gate {
  readonly limit: ConcurrencyLimit;
  readonly waiting: WaitQueue<Waiter & { start(): void }>;
  running: number;
}

/**
 * Returns the request for a query of this node's program. Inside a handler, the query is cancelled
 * with the handler's call.
 * @param isContinued true for a later page. It goes first, or the earlier pages would be wasted.
 */
export function ownQuery(
  kind: string,
  timeoutMs: number,
  ownSignal?: AbortSignal,
  isContinued = false,
): QueryRequest {
  const call = currentCall();
  const client = call?.metadata.client;
  const signal = withCallSignal(ownSignal);
  return { kind, caller: "", client, priority: call?.priority, isContinued, timeoutMs, signal };
}

/** Returns the error for a query that overload has kept from starting or finishing. */
export function tooManyQueries({ kind }: QueryRequest, outcome: string): CallError {
  return new CallError("overloaded", `too many ${kind} are running, so this one ${outcome}`, {
    remedy: "Make fewer of them at a time, raise their timeout, or add hosts.",
  });
}

/** Limits the concurrent queries of each kind. */
export class QueryAdmission implements Disposable {
  readonly #host: Host;
  /** A timer of the host for each query would cost more than the rest of its admission. */
  readonly #deadlines: Deadlines;
  readonly #gates = new LruCache<Gate>(maxKinds);
  readonly #waitingQuota = new FairShareQuota(2 * maxWaiting);
  #isClosed = false;

  constructor(host: Host) {
    this.#host = host;
    this.#deadlines = new Deadlines(host);
  }

  /** Refuses the queries that have not started. */
  [Symbol.dispose](): void {
    this.#isClosed = true;
    this.#deadlines[Symbol.dispose]();
  }

  /**
   * Runs a query in its turn, and once more if its type is resharded meanwhile.
   * @throws `overloaded` or `aborted` without running it.
   */
  async run<T>(request: QueryRequest, query: (admitted: AdmittedQuery) => Promise<T>): Promise<T> {
    const gate = this.#gateOf(request.kind);
    let leftMs = request.timeoutMs;
    // For a query that waits, the slot that admits it counts it in `running`.
    if (gate.running < gate.limit.value) gate.running++;
    else leftMs -= await this.#waitForSlot(gate, request);
    using slot = new Slot(this.#deadlines, gate, leftMs);
    if (this.#isClosed) throw new MycnetError("closed", "this node is stopping or reloading");
    slot.releaseIfStalled();
    const sinceMs = this.#host.now();
    const runningAtStart = gate.running;
    const concurrency = (): number => Math.max(runningAtStart, gate.running);
    try {
      const result = await query(slot).catch((error) =>
        statedReason(error) === "resharded" ? query(slot) : Promise.reject(error)
      );
      gate.limit.recordSuccess(concurrency(), this.#host.now() - sinceMs, request.timeoutMs);
      return result;
    } catch (error) {
      if (codeOf(error) === "overloaded") gate.limit.recordOverload(concurrency());
      throw error;
    }
  }

  #gateOf(kind: string): Gate {
    const known = this.#gates.get(kind);
    if (known !== undefined) return known;
    const waiting: Gate["waiting"] = new WaitQueue(this.#deadlines);
    const gate: Gate = { limit: new ConcurrencyLimit(), waiting, running: 0 };
    this.#gates.set(kind, gate);
    return gate;
  }

  /** Returns how long it has waited, in whole ms. */
  async #waitForSlot({ waiting }: Gate, request: QueryRequest): Promise<number> {
    const { kind, caller, client, priority, isContinued, timeoutMs, signal } = request;
    if (signal?.aborted) throw abortedError(signal);
    if (!this.#waitingQuota.take(caller)) throw tooManyQueries(request, "found no room to wait");
    const sinceMs = this.#host.now();
    const turn = Promise.withResolvers<void>();
    const refuse = (): void => {
      this.#host.emit(workRefused, kind);
      turn.reject(tooManyQueries(request, `did not start within ${Math.ceil(timeoutMs / 2)} ms`));
    };
    const start = turn.resolve;
    const waiter = { caller, client, priority, isContinued, leftMs: timeoutMs, refuse, start };
    const place = waiting.add(waiter);
    using _listener = signal && onAbort(signal, () => {
      place[Symbol.dispose]();
      turn.reject(abortedError(signal));
    });
    try {
      await turn.promise;
    } finally {
      this.#waitingQuota.give(caller);
    }
    return Math.min(timeoutMs, Math.floor(this.#host.now() - sinceMs));
  }
}

/**
 * A running query's place in `Gate.running`. Releasing it admits the next waiting queries. A query
 * that stalls releases it early, and runs on without one.
 */
class Slot implements AdmittedQuery, Disposable {
  readonly leftMs: number;
  readonly #gate: Gate;
  readonly #deadlines: Deadlines;
  #stallCheck: Deadline | undefined;
  #hasProgressed = false;
  #isHeld = true;

  constructor(deadlines: Deadlines, gate: Gate, leftMs: number) {
    this.leftMs = leftMs;
    this.#gate = gate;
    this.#deadlines = deadlines;
  }

  /** Releases the slot after the first `stalledMs` in which its query makes no progress. */
  releaseIfStalled(): void {
    this.#hasProgressed = false;
    this.#stallCheck = this.#deadlines.add(stalledMs, () => {
      if (this.#hasProgressed) this.releaseIfStalled();
      else this[Symbol.dispose]();
    });
  }

  noteProgress(): void {
    this.#hasProgressed = true;
  }

  [Symbol.dispose](): void {
    const gate = this.#gate;
    this.#stallCheck?.cancel();
    if (this.#isHeld) gate.running--;
    this.#isHeld = false;
    while (gate.running < gate.limit.value && gate.waiting.size > 0) {
      const next = gate.waiting.next()!;
      gate.waiting.took(next);
      gate.running++;
      next.waiter.start();
    }
  }
}
