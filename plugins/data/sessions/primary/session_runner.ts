/**
 * The code of a session type as the shard runtime sees it. For each term, in which this node is a
 * shard's primary, a `SessionRunner` joins the calls, reads, timers and expiry of that shard.
 */
import { idempotencyRow, recordRow, type SessionRecord } from "@mycnet/protocols/sessions";
import { inCleanContext, type SessionCall, type SessionCallContext } from "../../../../core/mod.ts";
import { Calls } from "../calls/calls.ts";
import { getAtOnce, readCopy } from "../calls/copy_reads.ts";
import { repairEvents } from "../calls/event_repair.ts";
import { Reads } from "../calls/reads.ts";
import type { HostRules } from "../expiry/host_rules.ts";
import { ShardExpiry } from "../expiry/shard_expiry.ts";
import type { SessionMethod, SessionType } from "../handlers/session_type.ts";
import { cannotMigrate } from "../requests/state_conversion.ts";
import type { SessionShards } from "../requests/states.ts";
import { ChangeNotices } from "../../shards/term/change_notices.ts";
import { Scheduler, type SchedulerDependencies } from "../timers/scheduler.ts";
import type { CallRunner, Primary, PrimaryBase, TypeCode } from "../../shards/primary/primary.ts";
import type { DamagedRows, RepairSteps } from "../../shards/repair/damaged_rows.ts";
import type { ShardsOptions } from "../../shards/requests/type_shards.ts";
import type { Staging } from "../../shards/transactions/staging.ts";

/** A primary of a session type. */
export type SessionPrimary = Primary<SessionType, SessionRunner>;

/** What the shards of a type share on this node. */
export interface RunnerDependencies
  extends
    Pick<SchedulerDependencies, "log" | "self" | "timerSlots" | "runningTimers" | "suspects"> {
  readonly hostRules: HostRules;
  /** Returns the client of the type's shards. */
  readonly open: (options: ShardsOptions) => Promise<SessionShards>;
}

/** Returns the code that the shard runtime hosts. */
export function sessionCode(
  type: SessionType,
  dependencies: RunnerDependencies,
): TypeCode<SessionType> {
  return {
    type,
    version: () => type.deployVersion,
    // A handler with outside effects waits for the previous commit, so sending its calls early
    // would only queue them here.
    isPipelined(name, call) {
      const method = orderedMethod(type, name, call);
      if (method === undefined) return false;
      // A handler that has never run is assumed to be synchronous.
      const hasOutsideEffects = method.outsideEffects ?? method.isSynchronous === false;
      return !hasOutsideEffects;
    },
    // Steps of a commit and subscriptions are not among the type's methods.
    addsWork(name, { transaction }) {
      const method = type.methods.get(name);
      return method !== undefined && (!method.readOnly || transaction !== undefined);
    },
    readCopy(reader, name, input, context) {
      const method = type.methods.get(name);
      return method?.anyCopy ? readCopy(type, reader, { method, input, context }) : undefined;
    },
    getAtOnce: (reader, key, mayWait) => getAtOnce(type, reader, key, mayWait),
    start: (primary) => new SessionRunner(primary, dependencies),
  };
}

/** The calls and timers of one shard, on its primary. */
export class SessionRunner implements CallRunner {
  readonly calls: Calls;
  readonly scheduler: Scheduler;
  readonly open: RunnerDependencies["open"];
  readonly #primary: PrimaryBase<SessionType>;
  readonly #methods: SessionType["methods"];
  readonly #reads: Reads;
  readonly #noticesOf: (key: string) => AsyncIterable<unknown>;

  constructor(primary: PrimaryBase<SessionType>, dependencies: RunnerDependencies) {
    const { type, term, participant } = primary;
    this.#primary = primary;
    this.#methods = type.methods;
    this.open = dependencies.open;
    this.calls = new Calls(primary, term.add(new ShardExpiry(primary, dependencies.hostRules)));
    this.#reads = new Reads(term, this.calls, participant);
    this.#noticesOf = recordNotices(primary);
    this.scheduler = term.add(new Scheduler({ ...primary, ...dependencies, calls: this.calls }));
  }

  call(name: string, input: unknown, context: SessionCallContext): Promise<unknown> {
    const method = this.#methods.get(name)!;
    if (method.readOnly) return this.#reads.call(method, input, context);
    return this.calls.call(method, input, context);
  }

  changes(_input: unknown, { sessionCall }: SessionCallContext): AsyncIterable<unknown> {
    return this.#noticesOf(sessionCall.key);
  }

  callInTransaction(
    name: string,
    input: unknown,
    context: SessionCallContext,
    staging: Staging,
  ): Promise<unknown> {
    return this.calls.stage(this.#methods.get(name)!, input, context, staging);
  }

  holdForMove(name: string, context: SessionCallContext): Promise<void> | undefined {
    return this.#primary.term.handlers.hold(this.#methods.get(name)!, context.deadline());
  }

  mayRunAhead(name: string, call: SessionCall): boolean {
    const isOrdered = orderedMethod(this.#primary.type, name, call) !== undefined;
    return isOrdered && this.calls.mayRunAhead(call);
  }

  /**
   * True if a call would be answered from a receipt or its idempotency key, without its handler.
   */
  async hasResult(name: string, call: SessionCall): Promise<boolean> {
    const { type, term } = this.#primary;
    if (orderedMethod(type, name, call) === undefined) return false;
    const { key, client, sequence, idempotencyKey } = call;
    if (term.resultOf(client, sequence) instanceof Uint8Array) return true;
    if (idempotencyKey === undefined) return false;
    const row = idempotencyRow(key, idempotencyKey);
    await term.copy.prefetch(row);
    return term.read(row) !== undefined;
  }

  hasExpired(record: SessionRecord): boolean {
    const { expiry } = this.calls;
    const { lifetime } = expiry;
    return expiry.isOver(record) || this.#primary.type.hasExpired({ record, lifetime });
  }

  migrate(key: string, record: SessionRecord): Promise<SessionRecord> {
    const { type } = this.#primary;
    return inCleanContext(() => type.migrate(key, record))
      .catch((error) => Promise.reject(cannotMigrate(type.name, key, error)));
  }

  repair(rows: DamagedRows): RepairSteps {
    return repairEvents(this.#primary.type, this.#primary.participant, rows);
  }
}

/** Returns a call's method, or undefined for a read or a transaction, which keep no order. */
function orderedMethod(
  type: SessionType,
  name: string,
  { transaction }: SessionCall,
): SessionMethod | undefined {
  const method = type.methods.get(name);
  return method?.readOnly || transaction !== undefined ? undefined : method;
}

/** Returns the function that watches a key. Commits are observed only from its first call on. */
function recordNotices(
  { type, term }: PrimaryBase,
): (key: string) => AsyncIterable<unknown> {
  let notices: ChangeNotices | undefined;
  const start = (): ChangeNotices => {
    const started = new ChangeNotices(type.host);
    term.add({
      committed(rows) {
        for (const row of rows) started.notify(row.key);
      },
      // A restore replaces rows without calling `committed`.
      resume: () => started.notifyAll(),
    });
    const close = (): void => started.close(term.notOwner(true));
    term.primary.signal.addEventListener("abort", close, { once: true });
    return started;
  };
  return (key) => {
    notices ??= start();
    return notices.open(recordRow(key));
  };
}
