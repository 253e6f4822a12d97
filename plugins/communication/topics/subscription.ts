/** Runs one subscription's handler, one value at a time, behind a bounded backlog. */
import { decodeViews } from "@mycnet/protocols/codec";
import {
  asPromise,
  codeOf,
  copyOf,
  errorFields,
  formatIssues,
  type Host,
  inCleanContext,
  parseValue,
  type RateLimitedLogger,
  type Span,
  textOf,
  type TopicGap,
  type TopicSubscriber,
} from "../../../core/mod.ts";
import { hungAfterMs } from "../../shared/calls/hung_handlers.ts";
import type { Tracing } from "../../shared/calls/tracing.ts";
import { type ArrivedValue, Backlog, type BacklogItem } from "./backlog.ts";
import type { TopicCounters } from "./counters.ts";
import type { MemoryBudget } from "./memory_budget.ts";
import type { ReloadGate, ReloadGates } from "../../shared/node/reload_gate.ts";

export const defaultBacklog = 10_000;
export const maxBacklogBytes = 16 * 1024 * 1024;
/** How many waiting values are handled before other work gets a turn. */
const valuesPerTurn = 4096;

/** What all subscriptions of a node share. */
export interface SubscriptionDependencies {
  readonly host: Pick<Host, "barrier" | "now">;
  readonly log: RateLimitedLogger;
  readonly counters: TopicCounters;
  readonly budget: MemoryBudget;
  readonly tracing: Tracing;
  readonly gates: ReloadGates;
}

/** What a call of user code returns: a promise, which never rejects, if it is asynchronous. */
type Running = Promise<unknown> | undefined;

/** One call of `node.subscribe`. */
export class Subscription {
  readonly id: number;
  /** It is replaced when a restarted plugin takes the subscription over. */
  subscriber: TopicSubscriber;
  /** True once `subscribe` has resolved. Earlier values were never promised to it. */
  isEstablished = false;
  /** The number of calls of {@linkcode noteGap}. */
  linkGaps = 0;
  readonly gate: ReloadGate;
  readonly #dependencies: SubscriptionDependencies;
  readonly #backlog: Backlog;
  /**
   * `busy`: the handler runs, or the backlog is being worked off. `finishing`: the same, but it takes
   * no more values.
   */
  #phase: "idle" | "busy" | "finishing" | "ended" = "idle";
  /** Resolves when the latest busy phase is over. */
  #drained: Promise<void> | undefined;
  /** When the handler or `onGap` that is awaited has started. */
  #handlingSinceMs: number | undefined;

  constructor(id: number, subscriber: TopicSubscriber, dependencies: SubscriptionDependencies) {
    this.id = id;
    this.subscriber = subscriber;
    this.#dependencies = dependencies;
    this.gate = dependencies.gates.create();
    this.#backlog = new Backlog(dependencies.budget);
  }

  /** True while its handler runs, or values wait for it. */
  get isBusy(): boolean {
    if (this.subscriber.waitsForClient) return false;
    return this.#phase === "busy" || this.#phase === "finishing";
  }

  /** True if its handler has been at one value for too long. */
  get isHung(): boolean {
    return !this.subscriber.waitsForClient && this.#handlingSinceMs !== undefined &&
      this.#dependencies.host.now() - this.#handlingSinceMs >= hungAfterMs;
  }

  /** True if its backlog has exactly half of the values that it may. */
  get isHalfFull(): boolean {
    const { backlog: maxLength = defaultBacklog } = this.subscriber;
    return this.#backlog.length === Math.ceil(maxLength / 2);
  }

  /** See `Backlog.weight`. */
  get weight(): number {
    return this.#backlog.weight;
  }

  /** Handles a value now if possible. Call it in a clean context. */
  receive(value: ArrivedValue): void {
    const mustWait = this.#phase !== "idle" || this.gate.isHolding || this.gate.isVacant;
    if (mustWait) return this.enqueue(value);
    this.#phase = "busy"; // The handler may publish to its own topic.
    const running = this.#handle(value);
    const isDone = running === undefined && this.#phase === "busy" && this.#backlog.isEmpty;
    if (isDone) this.#phase = "idle";
    else this.#drained = this.#drain(running);
  }

  /** Adds a value to the backlog. */
  enqueue(value: ArrivedValue): void {
    if (this.#phase === "finishing" || this.#phase === "ended") return;
    const backlog = this.#backlog;
    const { backlog: maxLength = defaultBacklog } = this.subscriber;
    backlog.push(value);
    const isFilling = backlog.length > maxLength / 4 || backlog.bytes > maxBacklogBytes / 4;
    if (isFilling) this.gate.giveWay();
    while (backlog.length > maxLength || backlog.bytes > maxBacklogBytes) this.#dropOldest();
    this.#startDraining();
  }

  /** Drops the oldest values of the backlog, until it has at most that weight. */
  shrinkTo(weight: number): void {
    while (this.#backlog.weight > weight) this.#dropOldest();
  }

  /** Reports that values of a publisher may be missing, after those that have arrived. */
  noteGap(from: string): void {
    this.linkGaps++;
    this.#backlog.pushGap(from);
    this.#startDraining();
  }

  /** Takes no more values, and resolves when those that have arrived are handled. */
  async finish(): Promise<void> {
    if (!this.isBusy) return this.end();
    if (this.#phase === "busy") this.#phase = "finishing";
    await this.#drained;
  }

  /** Discards the backlog. A running handler is not awaited, because it may hang. */
  end(): void {
    this.#phase = "ended";
    this.#backlog.clear();
  }

  #dropOldest(): void {
    this.#backlog.dropOldest();
    this.#dependencies.counters.droppedByBacklog++;
  }

  #startDraining(): void {
    if (this.#phase !== "idle") return;
    this.#phase = "busy";
    this.#drained = inCleanContext(() => this.#drain(undefined));
  }

  async #drain(running: Running): Promise<void> {
    const { host } = this.#dependencies;
    // Waiting for a turn keeps a handler that publishes to itself from starving the event loop.
    await (running === undefined ? host.barrier() : this.#watch(running));
    for (let handled = 1; this.#phase !== "ended"; handled++) {
      if (this.gate.isHolding) await this.gate.opened();
      // Without a handler the values would be lost, so they wait for as long as the restart takes.
      if (this.gate.isVacant) await this.#dependencies.gates.reloads.pause?.ended;
      const item = this.#backlog.shift();
      if (item === undefined) {
        this.#phase = this.#phase === "finishing" ? "ended" : "idle";
        return;
      }
      if (item.dropped > 0 || item.gaps !== undefined) await this.#reportGaps(item);
      const handling = item.value && this.#handle(item.value);
      if (handling !== undefined) await this.#watch(handling);
      if (handled % valuesPerTurn === 0) await host.barrier();
    }
  }

  /** Awaits user code, so that health can tell if it hangs. */
  async #watch(running: Running): Promise<void> {
    this.#handlingSinceMs = this.#dependencies.host.now();
    await running;
    this.#handlingSinceMs = undefined;
  }

  async #reportGaps({ dropped, gaps = new Set() }: BacklogItem): Promise<void> {
    if (dropped > 0) await this.#watch(this.#report({ reason: "backlog", dropped }));
    for (const from of gaps) await this.#watch(this.#report({ reason: "link", from }));
  }

  #report(gap: TopicGap): Running {
    if (this.#phase === "ended") return undefined;
    const { onGap } = this.subscriber;
    this.#dependencies.counters.gaps++;
    if (onGap !== undefined) return this.#run(() => onGap(gap));
    // A value that does not match its schema has a warning of its own.
    if (gap.reason !== "schema") this.#warn("A subscription has missed values.", gap);
    return undefined;
  }

  #handle(value: ArrivedValue): Running {
    let parsed: ReturnType<typeof parseValue>;
    try {
      parsed = parseValue(this.subscriber.definition.schema, decodeViews(copyOf(value.bytes)));
    } catch (error) {
      return this.#refuse(textOf(error), value.from);
    }
    if (!(parsed instanceof Promise)) return this.#deliver(parsed, value);
    return parsed.then(
      (it) => this.#deliver(it, value),
      (error) => this.#refuse(textOf(error), value.from),
    );
  }

  #deliver(parsed: Awaited<ReturnType<typeof parseValue>>, arrived: ArrivedValue): Running {
    const { subject, from, trace } = arrived;
    if (this.#phase === "ended") return undefined;
    if (parsed.issues !== undefined) return this.#refuse(formatIssues(parsed.issues), from);
    const { definition: { params: names }, handler } = this.subscriber;
    const { counters, tracing } = this.#dependencies;
    const params: Record<string, string> = {};
    for (let at = 0; at < names.length; at++) params[names[at]!] = subject[at + 1]!;
    counters.delivered++;
    const call = (): unknown => handler(parsed.value, { params, from });
    return tracing.idle(trace) ? this.#run(call) : this.#runInTrace(call, arrived);
  }

  /** Values can be numerous, so they get a span only as part of an existing trace. */
  #runInTrace(call: () => unknown, { trace, from: peer }: ArrivedValue): Running {
    const { tracing } = this.#dependencies;
    const { name: method } = this.subscriber.definition;
    const span = trace &&
      tracing.begin({ kind: "consumer", service: "topics", method, peer }, trace);
    let running: Running;
    tracing.run(span, trace, () => running = this.#run(call, span));
    if (running === undefined) span?.end();
    return running?.then(() => span?.end());
  }

  #run(call: () => unknown, span?: Span): Running {
    try {
      const result = this.subscriber.waitsForClient ? call() : this.gate.run(call);
      return asPromise(result)?.catch((error) => this.#fail(error, span));
    } catch (error) {
      this.#fail(error, span);
      return undefined;
    }
  }

  #refuse(problem: string, from: string): Running {
    this.#dependencies.counters.invalid++;
    this.#warn("A published value does not match the topic's schema.", { from, problem });
    return this.#report({ reason: "schema", from });
  }

  #fail(error: unknown, span: Span | undefined): void {
    span?.end({ code: codeOf(error) ?? "internal", message: textOf(error) });
    this.#dependencies.counters.handlerErrors++;
    this.#warn("A subscription's handler failed.", errorFields(error));
  }

  #warn(message: string, fields: object): void {
    const topic = this.subscriber.definition.name;
    this.#dependencies.log.say("warn", message, { topic, ...fields }, topic);
  }
}
