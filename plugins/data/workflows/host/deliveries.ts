/**
 * Applies the _messages_ that other commits send to a shard's runs: starts and signals.
 *
 * A transaction stages its messages as a row in this shard, and they are applied after its commit.
 * A session's handler stores its messages in an outbox, which delivers numbered batches until they
 * are acknowledged. In both cases the sender has already committed, so a message cannot be refused:
 * it waits, is stored unparsed, or is dropped with a log line.
 *
 * A caller must see the messages that it has committed. So a request first waits for those that may
 * still be on their way (`beforeRequest`).
 */
import { decode } from "@mycnet/protocols/codec";
import {
  codeOf,
  requestFields,
  textOf,
  withoutCallContext,
  workflowLimits,
} from "../../../../core/mod.ts";
import { shortDigest } from "../../../shared/calls/gateway_client.ts";
import type { PreparedRow } from "../../shards/engines/committed_work.ts";
import type { StagedContext } from "../../shards/engines/engine.ts";
import type { RunBatch, RunMessage } from "../../shared/run_messages.ts";
import { newBatchLimit } from "../client/receiver.ts";
import { noSuchRun } from "../requests/wire.ts";
import { hasEnded, type RunRecord } from "../state/records.ts";
import type { StagedBatch } from "../state/store.ts";
import {
  inputReader,
  parsedValue,
  signalReader,
  type StoredValue,
  waitingValue,
} from "../state/sent_values.ts";
import { checkRunId, encodeParsed, signalSchema, storedError } from "../state/values.ts";
import {
  type Call,
  definitionOf,
  definitionWithSignal,
  mustStoreUnparsed,
  type RunRef,
} from "./call.ts";
import { keepEarlySignal, logDroppedSignal } from "./early_signals.ts";
import type { ShardRuns } from "./shard_runs.ts";
import { checkOpen } from "./signals.ts";
import { hasMessages, mentionsRun } from "./staged_ids.ts";
import { newRunRecord, startingVersion, startRun } from "./starts.ts";

/**
 * The inbox size at which the delivery of a committed signal is put off. It is far above the limit
 * for direct signals, whose senders can be refused.
 */
const maxSignals = 10 * workflowLimits.signals;
/** How long a request waits for a run that an outbox may be starting, in ms. */
const arrivalMs = 10_000;
/** The same wait, as long as no outbox has ever delivered to the shard. */
const firstArrivalMs = 250;
const retryMs = 1000;

type Start = NonNullable<RunMessage["start"]>;
type Signal = NonNullable<RunMessage["signal"]>;

/** The context of a call in a transaction, whose messages are the state of one session. */
export type StageContext = StagedContext<StagedBatch | null>;

/** The messages to the runs of one shard. */
export class Deliveries {
  readonly #runs: ShardRuns;
  /** The rows of committed transactions, in the order of their commits. */
  readonly #staged: Set<string>;
  #isScheduled = false;

  constructor(runs: ShardRuns) {
    this.#runs = runs;
    this.#staged = new Set(runs.store.meta.hasStaged ? runs.store.stagedKeys() : []);
    if (this.#staged.size > 0) void this.#applyStagedAfter(0);
  }

  /** Adds a message to a transaction. @throws as the same request would without one. */
  async stage(message: RunMessage, context: StageContext): Promise<void> {
    const runs = this.#runs;
    const { id, start, signal } = message;
    await this.#waitForEarlierMessages("stage", [id], context.deadline);
    this.#applyStaged();
    const ref = { runs, id };
    const earlier = context.state?.messages ?? [];
    const run = runs.find(id);
    if (run === undefined && start !== undefined) {
      checkInput(ref, start);
    } else if (run === undefined) {
      const isStartedInTransaction = earlier.some((it) => it.id === id && it.start);
      if (!isStartedInTransaction) throw noSuchRun(runs.workflow.name, id);
    } else if (signal !== undefined) {
      checkOpen(ref, run);
      checkSignal(ref, run, signal);
    }
    const batch = { messages: [...earlier, message], number: runs.store.nextNumber() };
    newBatchLimit().add(batch); // Throws if the transaction has sent too much.
    runs.store.saveMeta({ hasStaged: true });
    context.state = batch;
  }

  /** Called when a transaction has committed the row with its messages. */
  committed(key: string): void {
    this.#staged.add(key);
    void this.#applyStagedAfter(0);
  }

  /**
   * Applies an outbox's batch, and ignores a repeat. @throws if the outbox has to try again later.
   */
  deliver({ messages, from }: RunBatch): void {
    const { store } = this.#runs;
    const [sender, sequence] = from!;
    if (sequence <= store.deliveredBy(sender)) return;
    this.#applyAll(messages, () => store.saveDelivered(sender, sequence));
  }

  /**
   * Returns a promise if a request must first wait for what its caller may have committed.
   * @param scope the runs that the request is about. Undefined for all of the shard's.
   * @param needsRun true if the request would fail without its run.
   */
  beforeRequest(
    call: Call,
    scope: readonly string[] | undefined,
    needsRun: boolean,
  ): Promise<void> | undefined {
    const { context } = call;
    const earlierWork = this.#waitForEarlierMessages(
      context.method,
      scope,
      () => context.deadline(),
    );
    if (earlierWork === undefined) this.#applyStaged();
    const mustWait = earlierWork !== undefined || (needsRun && !this.#runs.find(call.id));
    return mustWait ? this.#catchUp(call, earlierWork, needsRun) : undefined;
  }

  /** Returns a promise if transactions or outboxes may have committed messages to these runs. */
  #waitForEarlierMessages(
    method: string,
    scope: readonly string[] | undefined,
    deadline: () => number,
  ): Promise<unknown> | undefined {
    const { shard, store } = this.#runs;
    const isInScope = (row: PreparedRow): boolean =>
      scope === undefined ? hasMessages(row) : scope.some((id) => mentionsRun(row, id));
    // An outbox's own delivery must not wait for the deliveries of outboxes.
    const hasSenders = (): boolean => method !== "deliver" && store.meta.hasSenders === true;
    return shard.incoming.beforeRequest(deadline, isInScope, hasSenders);
  }

  /** Waits for the earlier messages, and then for the run's start if the request needs the run. */
  async #catchUp(
    { id, longPolls, context }: Call,
    earlierWork: Promise<unknown> | undefined,
    needsRun: boolean,
  ): Promise<void> {
    const runs = this.#runs;
    if (earlierWork !== undefined) {
      await earlierWork;
      this.#applyStaged();
    }
    if (!needsRun || runs.find(id) !== undefined) return;
    const expired = new AbortController();
    const waitMs = runs.store.meta.hasSenders ? arrivalMs : firstArrivalMs;
    using _hold = longPolls.hold(context, waitMs, () => expired.abort());
    await runs.changes.next(id, expired.signal);
  }

  async #applyStagedAfter(delayMs: number): Promise<void> {
    const { shard, workflow: { parts: { host } } } = this.#runs;
    // Timeouts wait for the first try, so that a signal that was in time wins, but not for retries.
    const isFirstTry = delayMs === 0;
    if (isFirstTry) this.#runs.hasNewMessages = true;
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    await host.sleep(delayMs, shard.signal).catch(() => {});
    this.#isScheduled = false;
    withoutCallContext(() => this.#applyStaged());
  }

  /**
   * Applies the committed transactions' messages in order. At an error, the rest wait for a retry.
   */
  #applyStaged(): void {
    const { store, shard, workflow } = this.#runs;
    if (shard.signal.aborted) return;
    this.#runs.hasNewMessages = false;
    try {
      for (const key of this.#staged) {
        this.#applyAll(store.staged(key)?.messages ?? [], () => store.deleteStaged(key));
        this.#staged.delete(key);
      }
    } catch (error) {
      workflow.report(`starts and signals of transactions wait: ${textOf(error)}`);
      void this.#applyStagedAfter(retryMs);
    }
  }

  /** Applies all messages together with `markApplied`, or none. */
  #applyAll(messages: readonly RunMessage[], markApplied: () => void): void {
    const runs = this.#runs;
    // These checks throw, before anything is changed, if a message has to wait.
    for (const { id, start, signal } of messages) {
      const run = runs.find(id);
      const isNew = run === undefined && start !== undefined;
      if (isNew && !mustStoreUnparsed({ runs, id }, start.version)) {
        startingVersion({ runs, id }, start.version);
      }
      if (run && signal && !hasEnded(run)) checkOpen({ runs, id }, run, maxSignals);
    }
    runs.store.atomically(() => {
      for (const message of messages) this.#apply(message);
      markApplied();
    });
  }

  #apply({ id, start, signal }: RunMessage): void {
    const runs = this.#runs;
    const ref = { runs, id };
    let run = runs.find(id);
    if (run === undefined && start !== undefined) run = startRun(ref, runOfStart(ref, start));
    runs.changes.changed(id);
    if (signal === undefined) return;
    const { name, value: bytes, fields } = signal;
    // The time of sending counts against a timeout, but a sender's clock may be ahead.
    const at = Math.min(signal.at ?? Infinity, runs.store.time);
    if (run === undefined) {
      keepEarlySignal(runs, id, { name, bytes, fields, at });
      return runs.scheduleTick();
    }
    try {
      // `#applyAll` has checked the inbox's size. This only drops a signal to a run that has ended.
      checkOpen(ref, run, Infinity);
      runs.store.addSignal(run, name, storedSignal(ref, run, signal), { at });
      runs.notify(run);
    } catch (error) {
      logDroppedSignal(runs, id, name, textOf(error));
    }
  }
}

/**
 * @throws if a transaction's input is invalid. For a version that is not hosted, its sender's check
 * counts.
 */
function checkInput(ref: RunRef, start: Start): void {
  if (mustStoreUnparsed(ref, start.version)) return;
  const { input } = startingVersion(ref, start.version).workflow;
  encodeParsed(input, decode(start.input), () => "the input");
}

/**
 * Like `checkInput`. A transaction cannot wait for the shard's move to a host that knows the
 * signal, so such a signal passes.
 */
function checkSignal(ref: RunRef, run: RunRecord, { name, value }: Signal): void {
  if (mustStoreUnparsed(ref, run.version)) return;
  const isKnown = Object.hasOwn(definitionOf(ref, run.version).workflow.signals ?? {}, name);
  if (!isKnown) {
    const isMoving = ref.runs.shard.requestNewerHost();
    if (isMoving) return;
  }
  const schema = signalSchema(definitionWithSignal(ref, run.version, "signals", name), name);
  encodeParsed(schema, decode(value), () => `the signal "${name}"`);
}

/** Returns the run of a committed start. If its input is invalid, the run starts as failed. */
function runOfStart(ref: RunRef, start: Start): RunRecord {
  const { trace, requestId, source } = start;
  if (mustStoreUnparsed(ref, start.version)) {
    const input: StoredValue = { bytes: start.input, fields: start.fields, isUnparsed: true };
    const startDigest = shortDigest(decode(start.input));
    return newRunRecord(ref, start.version, input, { trace, requestId, source, startDigest });
  }
  const definition = startingVersion(ref, start.version);
  const { version } = definition.workflow;
  try {
    checkRunId(ref.id);
    const reader = inputReader(definition);
    const sent = decode(start.input);
    const input = waitingValue(reader, sent, start.fields) ?? parsedValue(reader, sent);
    return newRunRecord(ref, version, input, {
      trace,
      requestId,
      source,
      startDigest: shortDigest(sent),
    });
  } catch (error) {
    const { workflow } = ref.runs;
    const fields = {
      workflow: workflow.name,
      id: ref.id,
      ...requestFields(requestId),
      error: textOf(error),
      code: codeOf(error),
    };
    workflow.parts.log.say("warn", "A run failed", fields, requestId ?? workflow.name);
    const ending = { state: "failed", error: storedError(error), isSettled: true } as const;
    const origin = { trace, requestId, ending };
    return newRunRecord(ref, version, { bytes: start.input }, origin);
  }
}

/** A signal stays unparsed if this node lacks the run's version, the signal or one of its fields. */
function storedSignal(
  { runs }: RunRef,
  run: RunRecord,
  { name, value, fields }: Signal,
): StoredValue {
  const unparsed: StoredValue = { bytes: value, fields, isUnparsed: true };
  const definition = runs.workflow.versions.get(run.version)?.definition;
  if (definition === undefined) return unparsed;
  const isKnown = Object.hasOwn(definition.workflow.signals ?? {}, name);
  const isLatest = runs.workflow.versions.keys().every((it) => it <= run.version);
  if (!isKnown) {
    // A newer host, or a later deploy of the latest version, may declare the signal.
    const isMoving = runs.shard.requestNewerHost();
    if (isMoving || isLatest) return unparsed;
  }
  const reader = signalReader(definition, name);
  const sent = decode(value);
  return waitingValue(reader, sent, fields) ?? parsedValue(reader, sent);
}
