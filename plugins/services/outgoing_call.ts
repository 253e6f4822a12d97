/**
 * One call being made: attempts at nodes until one answers, or no more may be made.
 *
 * A call is in one of these places: looking for a node, waiting for the
 * directory to name one, waiting for a link, under way on an exchange, or
 * pausing before another round. One deadline stands over all of it. What
 * happens after a failed attempt:
 * - Nothing was sent (no link, no room), or the node refused to run it: the call
 *   goes to another node at once, whatever the method is; nothing can have run.
 * - Something was sent, the method is idempotent, and the failure is the
 *   node's rather than the call's: the same, as far as its retries go
 *   ({@linkcode Retries}). If the link was lost, to one in another rack, where there
 *   is one: racks die as a whole, and who else was in it may not be missed yet.
 * - Something was sent, the link was lost, and the call has an idempotency key: it
 *   is made again to the same start of the same node, which knows whether it ran.
 *   So is a later call with that key ({@linkcode KeyedPlace}).
 * - Nothing is heard of the server, which may compute or be dead: an idempotent call
 *   waits for half of the time that it has left, and then asks another that answers.
 * - Otherwise it has failed. `mayHaveRun` sums over all attempts.
 * A client may say that it waits for a node that failed, or for related calls (failover.ts).
 * Routing rules assign a call to a group of nodes once, and all its attempts follow that route, unless
 * the rules change meanwhile. A call that names a node, or is bound to one, has no route.
 * When every able node has been tried, a round is over: it pauses and starts anew.
 *
 * A stream's deadline is for its first item, or, where the caller named none, for a
 * server that takes it up: then it lasts until one side ends it or the link is lost.
 */
import {
  type MessageFields,
  messageTypes,
  type NodeRef,
  type ResetCode,
  type TraceContext,
} from "@mycnet/protocols/frame";
import { textOf } from "@mycnet/protocols/text";
import { AsyncLocalStorage } from "node:async_hooks";
import { tookOver } from "../../core/contracts/failover.ts";
import type { Exchange, ExchangeHandlers, PeerLink } from "../../core/contracts/peers.ts";
import { callRetried } from "../../core/contracts/services.ts";
import type { Span } from "../../core/contracts/telemetry.ts";
import { codeOf, type ErrorCode } from "../../core/kernel/errors.ts";
import { type CallError, decodeFailure } from "../../core/kit/failure.ts";
import { type Deadline, defaultTimeoutMs } from "../../core/kit/time.ts";
import { onAbort } from "../../core/kit/within.ts";
import {
  type AttemptFailure,
  type CallArguments,
  callFailed,
  callFailedLike,
  type CallParts,
  type CallPlan,
  type CallProgress,
  type ExchangeEnd,
  failureOfReset,
  type KeyedPlace,
  nobodyServes,
  type ParkedCall,
  Retries,
  unreached,
  wireDeadline,
} from "./attempts.ts";
import type { NestedCall } from "../../core/kit/call_context.ts";
import { UploadSender } from "./items.ts";
import type { Choice } from "./routing.ts";
import type { Route } from "./rules/method_routes.ts";
import type { ServerNode } from "./server_node.ts";

/** What a hedge takes over from the call that it repeats. */
export interface FirstAttempt {
  /** The servers that have been asked already. */
  readonly asked: ReadonlySet<string>;
  readonly route: Route | undefined;
}

const callType = messageTypes["service.call"];

/** An outgoing call, attempted on nodes until one responds or attempts or time run out. */
export abstract class OutgoingCall implements ExchangeHandlers, NestedCall, ParkedCall {
  protected readonly parts: CallParts;
  protected readonly plan: CallPlan;
  protected readonly args: CallArguments;
  readonly #body: Uint8Array;
  protected exchange: Exchange | undefined;
  /** True once it was answered, failed, or was given up. */
  protected over = false;
  /** False once another attempt could not start from the beginning. */
  #replayable = true;
  #flowing = false;
  /** True while a server that has said nothing else serves it. */
  #accepted = false;
  readonly #retries: Retries;
  #startedAt = 0;
  /** When the attempt that is under way was sent. */
  #askedAt = 0;
  #attempts = 0;
  #mayHaveRun = false;
  #node: ServerNode | undefined;
  #link: PeerLink | undefined;
  /** The one start of a node that would know the call again by its key; no other may run it. */
  #bound: NodeRef | undefined;
  /** Of a call with an idempotency key that must not run twice: where it went. */
  #place: KeyedPlace | undefined;
  #excluded: Set<string> | undefined;
  /** Where the service's rules send it, as of `#rulesRevision`; undefined without rules. */
  #route: Route | undefined;
  #rulesRevision = -1;
  /** True once the metric of routing rules has counted it. */
  #isRouted = false;
  #lastFailure: AttemptFailure | undefined;
  /** True while no exchange carries it: then the node ends it when it stops. */
  #parked = false;
  /** True once it has waited for anything: time has passed since the call began. */
  #waited = false;
  /** Looks for a server whenever the directory has changed. */
  #look: (() => void) | undefined;
  #deadline: Deadline | undefined;
  #pause: Deadline | undefined;
  /** The node that failed and is tried again, and when that is over. */
  #stay: string | undefined;
  #stayOver: Deadline | undefined;
  /** True while it counts among the related calls that are under way. */
  #isRelated = false;
  #relatedOver: Disposable | undefined;
  #onAbort: Disposable | undefined;
  #upload: UploadSender | undefined;
  /** Runs what it is given where the call was made, since attempts may start elsewhere: for the uploaded items. */
  #here: (<T>(run: () => T) => T) | undefined;
  #span: Span | undefined;
  /** What its requests carry; looked up where the call was made, since attempts may start elsewhere. */
  #trace: TraceContext | undefined;

  /** @param body the input. */
  constructor(
    parts: CallParts,
    plan: CallPlan,
    args: CallArguments,
    body: Uint8Array,
    first?: FirstAttempt,
  ) {
    if (first !== undefined) {
      this.#excluded = new Set(first.asked);
      this.#route = first.route;
      this.#rulesRevision = plan.target.rulesRevision;
      this.#isRouted = true;
    }
    this.parts = parts;
    this.plan = plan;
    this.args = args;
    this.#body = body;
    this.#retries = new Retries(parts, plan);
  }

  /** The answer of a method that gives one, or the end of a stream. */
  protected abstract answered(body: Uint8Array): void;
  /** The call has failed. */
  protected abstract failed(error: CallError): void;

  /** Starts. Never throws. */
  protected begin(): void {
    const { signal, ambient, timeoutMs, target, node, idempotencyKey } = this.plan;
    const { tracing } = this.parts;
    if (target.isCounted) this.parts.counts.made++;
    if (tracing.active) {
      const { service, method } = target;
      this.#span = tracing.begin({ kind: "client", service, method, peer: node });
    }
    this.#trace = tracing.outgoing(this.#span);
    if (target.uploads) this.#here = AsyncLocalStorage.snapshot();
    this.#startedAt = this.parts.clock.now();
    if (signal?.aborted) return this.#giveUp(this.#aborted());
    if (this.parts.parking.closed) return this.nodeStopped();
    if (timeoutMs <= 0) return this.#expired();
    if (signal) {
      this.#onAbort = onAbort(signal, () => this.#giveUp(this.#aborted(), "cancelled"));
    }
    this.#deadline = this.parts.deadlines.add(timeoutMs, () => this.#expired());
    ambient?.adopt(this);
    if (idempotencyKey !== undefined && !target.idempotent) {
      const { places } = this.parts;
      const key = `${target.route}\n${idempotencyKey}`;
      this.#place = places.get(key, this.#startedAt) ??
        places.set(key, { node: undefined }, this.#startedAt);
      this.#bound = this.#place.node;
      this.#mayHaveRun = this.#bound !== undefined;
    }
    this.#tryNext(this.#startedAt);
  }

  /** The server that is being asked, if one is. */
  get server(): string | undefined {
    return this.exchange === undefined ? undefined : this.#node?.id;
  }

  /** Where the service's rules send it; undefined without rules. */
  get route(): Route | undefined {
    return this.#route;
  }

  /** Whether a node that it may use, and that is not excluded, has the method. See `Routing.offered`. */
  offered(excluded: ReadonlySet<string>, linked: boolean): boolean {
    const { routing, router, host } = this.parts;
    return this.#route === undefined
      ? routing.offered(this.plan.target.routing, excluded, linked)
      : router.offered(this.#route, host.now(), excluded, linked);
  }

  /** For how long it has been under way, in ms. */
  protected get spentMs(): number {
    return this.parts.clock.now() - this.#startedAt;
  }

  /** The caller wants no more. */
  protected abandon(): void {
    this.#giveUp(undefined, "cancelled");
  }

  /** An item of a stream is here. The deadline was for the first, the rest may take its time. */
  protected flowing(): void {
    if (this.#flowing) return;
    this.#flowing = true;
    if (!this.#accepted) this.#node!.serves();
    this.#replayable = false;
    this.#expireIn(Infinity);
  }

  /** Fails the call from this side. */
  protected fail(code: ErrorCode, message: string, cause?: unknown): void {
    this.#giveUp(this.#error(code, message, cause), "cancelled");
  }

  /** An answer that cannot be read. */
  protected unreadable(): CallError {
    if (this.plan.target.isCounted) this.parts.counts.failed++;
    this.#mayHaveRun = true;
    const error = this.#error("internal", "the response could not be decoded");
    this.#endSpan(error);
    return error;
  }

  // What the exchange tells.

  item(_body: Uint8Array): void {}

  end(): void {}

  writable(): void {
    this.#upload?.writable();
  }

  get streaming(): boolean {
    return this.plan.target.streaming;
  }

  accepted(): void {
    if (this.over || this.#flowing) return;
    if (!this.#accepted) this.#node!.serves();
    this.#accepted = true;
    if (this.plan.patient) this.#expireIn(Infinity);
    this.args.accepted?.();
  }

  silent(): void {
    const { target } = this.plan;
    if (this.over || !target.idempotent || target.streaming || !this.#replayable) return;
    this.#pause?.cancel();
    const leftMs = this.plan.timeoutMs - this.spentMs;
    this.#pause = this.parts.deadlines.add(leftMs / 2, () => this.#leaveSilent());
  }

  response(fields: MessageFields, body: Uint8Array): void {
    if (this.over) return;
    if (fields.retryBudget !== undefined) this.#retries.returned(fields.retryBudget);
    const now = this.parts.clock.now();
    const { streaming, uploads } = this.plan.target;
    const tookMs = streaming || uploads ? undefined : now - this.#askedAt;
    this.#node!.answered(tookMs, now, fields.loadHint);
    this.#finish();
    this.parts.allowance.answered(this.plan.target.service);
    this.answered(body);
    this.#endSpan();
  }

  failure(fields: MessageFields, body: Uint8Array): void {
    if (this.over) return;
    if (fields.retryBudget !== undefined) this.#retries.returned(fields.retryBudget);
    this.#attemptFailed({ ...decodeFailure(body), sent: true });
  }

  closed(reason: ExchangeEnd): void {
    if (!this.over) this.#attemptFailed(failureOfReset(reason));
  }

  /** The call that this one is made for is over. */
  cancel(): void {
    this.#giveUp(this.#error("cancelled", "the parent call has ended"), "cancelled");
  }

  nodeStopped(): void {
    this.#giveUp(this.#error("closed", "this node is stopping or reloading"), "shutting_down");
  }

  // The way.

  /** A node to try, or undefined if there is none or a rule's function has failed the call. */
  #choose(now: number, choice: Choice): ServerNode | undefined {
    const { plan, parts: { routing, router } } = this;
    const { target } = plan;
    const routes = router.routesOf(target);
    if (routes === undefined || plan.node !== undefined || this.#bound !== undefined) {
      this.#route = undefined;
      return routing.choose(target.routing, now, choice);
    }
    if (this.#route === undefined || this.#rulesRevision !== target.rulesRevision) {
      const { method } = target;
      const { input, headers } = this.args;
      this.#rulesRevision = target.rulesRevision;
      try {
        this.#route = routes.assign({ method, metadata: plan.plainMetadata, headers, input });
      } catch (error) {
        return void this.fail(
          "internal",
          `a routing rule's function failed: ${textOf(error)}`,
          error,
        );
      }
    }
    const { pool } = router.stage(this.#route, now, choice);
    const node = router.choose(pool, now, choice);
    if (node !== undefined && !this.#isRouted) {
      this.#isRouted = true;
      pool.count.calls++;
    }
    return node;
  }

  #tryNext(now: number): void {
    if (this.over) return;
    const { plan, parts } = this;
    // What is related is under way there, and nothing of it may be elsewhere.
    const held = plan.related && parts.related.node(plan.related);
    const node = this.#choose(now, {
      balancer: plan.balancer,
      selection: plan.selection,
      only: this.#only ?? held,
      excluded: this.#excluded,
    });
    if (this.over) return;
    if (node === undefined && held !== undefined) return this.#waitForRelated();
    if (node === undefined) {
      if (this.#excluded === undefined) this.#waitForServer();
      else this.#endRound();
      return;
    }
    if (this.#node !== undefined && this.#node !== node) {
      const [from, name] = [this.#node.id, plan.target.service];
      parts.host.emit(tookOver, { from, kind: "calls", name, to: node.id, tentative: true });
    }
    this.#node = node;
    if (this.#place !== undefined) this.#place.node = this.#bound ?? node;
    this.#attempts++;
    if (plan.related !== undefined) {
      parts.related.enter(plan.related, node.id);
      this.#isRelated = true;
    }
    if (node.link !== undefined) return this.#open(node, node.link);
    this.#openLater(node, parts.routing.connect(node));
  }

  #open(node: ServerNode, given: PeerLink): void {
    if (this.over) return;
    const items = this.plan.target.streaming || this.plan.target.uploads;
    // It has as much queued as it should: whoever calls faster than it carries waits here.
    const isFull = given.full && !(this.plan.priority === "critical" && given.takesCritical);
    const link = isFull || (items && given.crowded)
      ? this.parts.routing.roomy(node, given, items)
      : given;
    if (link instanceof Promise) return this.#openLater(node, link);
    this.#unpark();
    if (this.#bound !== undefined && link.peer.generation !== this.#bound.generation) {
      const message = "the node restarted, and the state of this call was lost";
      return this.#reject({ code: "link_lost", message, mayHaveRun: true, sent: true });
    }
    this.#link = link;
    if (this.#place !== undefined) this.#place.node = link.peer;
    const { plan } = this;
    const { target, ambient } = plan;
    const fields: MessageFields = {
      route: target.route,
      deadlineMs: target.streaming ? wireDeadline(ambient?.deadline() ?? Infinity) : this.#leftMs(),
      retryBudget: this.#retries.send(),
      priority: plan.priority,
      affinityKey: plan.affinity,
      fencingEpoch: plan.fencingEpoch,
      metadata: plan.metadata,
      idempotencyKey: plan.idempotencyKey,
      trace: this.#trace,
    };
    try {
      this.exchange = link.open(callType, fields, this.#body, target.uploads, this);
    } catch (error) {
      const code = (codeOf(error) ?? "internal") as ErrorCode;
      const message = textOf(error);
      this.#attemptFailed({ code, message, mayHaveRun: false, sent: false, cause: error });
      return;
    }
    this.#askedAt = this.parts.clock.now();
    node.asked(items);
    if (!target.uploads) return;
    this.#replayable = false;
    const failed = (code: "too_large" | "cancelled", error: unknown) =>
      this.fail(code, `the upload failed: ${textOf(error)}`, error);
    const { exchange } = this;
    this.#upload = this.#here!(() => new UploadSender(exchange, this.args.items!, failed));
  }

  /** Opens when the link can be had, unless the node serves this no more by then. */
  #openLater(node: ServerNode, ready: Promise<PeerLink>): void {
    this.#park();
    const open = (link: PeerLink) => {
      if (this.over) return;
      const { target, balancer } = this.plan;
      const serves = this.#choose(this.parts.host.now(), { balancer, only: node.id });
      if (this.over) return;
      if (serves !== undefined) return this.#open(node, link);
      const message = `the node no longer serves ${target.service}`;
      this.#attemptFailed({ code: "unavailable", message, mayHaveRun: false, sent: false });
    };
    ready.then(open, (error) => {
      if (!this.over) this.#attemptFailed({ ...unreached(error), sent: false, cause: error });
    });
  }

  /** The server has been silent for long: asks another, if one is linked. */
  #leaveSilent(): void {
    const { exchange } = this;
    if (this.over || exchange === undefined || exchange.link.usable) return;
    if (!this.#offeredElsewhere(true)) return;
    const message = "the node is not responding";
    const failure = { code: "link_lost", message, mayHaveRun: true, sent: true } as const;
    if (!this.#mayRepeat(failure)) return;
    exchange.reset("cancelled");
    this.#leaveExchange();
    this.#repeat(failure);
  }

  #attemptFailed(failure: AttemptFailure): void {
    this.#blame(failure.code);
    this.#leaveExchange();
    if (this.#mayRepeat(failure)) this.#repeat(failure);
    else this.#reject(failure);
  }

  /** What is under way has failed: that may say something of the server. */
  #blame(code: string): void {
    if (this.exchange === undefined) return;
    const now = this.parts.clock.now();
    const { target, timeoutMs } = this.plan;
    // For how long items flow, or fail to, is up to the caller and the data, not to the server.
    const isOpen = this.#accepted || this.#flowing || target.uploads;
    const tookMs = isOpen ? 0 : now - this.#askedAt;
    if (code !== "deadline_exceeded") return this.#node!.failed(code, tookMs, timeoutMs, now);
    if (isOpen) return;
    if (timeoutMs < (target.timeoutMs ?? defaultTimeoutMs)) {
      this.#node!.timedOutEarly(tookMs, timeoutMs, now);
    } else this.#node!.failed(code, tookMs, timeoutMs, now);
  }

  #mayRepeat(failure: AttemptFailure): boolean {
    const { host, parking } = this.parts;
    if (!this.#replayable || parking.closed) return false;
    // What is said of that node is out of date, and may be right of others.
    if (failure.code === "not_found" && !failure.mayHaveRun) return this.#offeredElsewhere(false);
    return this.#retries.allowed(failure, host.now(), this.#link?.peer);
  }

  #offeredElsewhere(linked: boolean): boolean {
    if (this.#only !== undefined) return false;
    const asked = new Set(this.#excluded).add(this.#node!.id);
    return this.offered(asked, linked);
  }

  /** Makes another attempt after one that failed. */
  #repeat(failure: AttemptFailure): void {
    this.#lastFailure = failure;
    this.#mayHaveRun ||= failure.mayHaveRun;
    const { host, counts } = this.parts;
    const node = this.#node!.id;
    const { target } = this.plan;
    // Whether it ran only that node can tell: it is asked again.
    if (failure.mayHaveRun && !target.idempotent) {
      this.#bound = { id: node, generation: this.#link!.peer.generation };
    } else if (!this.#staysWith(node, failure)) {
      const excluded = (this.#excluded ??= new Set()).add(node);
      if (failure.code === "link_lost") {
        const among = this.#route?.pool.target ?? target.routing;
        const others = this.parts.routing.rackOf(among, this.#node!, excluded);
        for (const id of others) excluded.add(id);
      }
    }
    if (this.#accepted) {
      // Another server has to take it up, and has the time for that which the first one had.
      this.#accepted = false;
      if (this.plan.patient) this.#expireIn(this.plan.timeoutMs);
    }
    if (target.isCounted) counts.retried++;
    this.#span?.event("attempt failed", {
      "mycnet.peer.id": node,
      "error.type": failure.code,
      "mycnet.attempt": this.#attempts,
    });
    const { service, method } = target;
    host.emit(callRetried, { service, method, node, code: failure.code });
    if (this.#stay === undefined) this.#tryNext(host.now());
    else this.#endRound();
  }

  /** Whether a node that is away is to be tried again before any other; one that is there and fails is not. */
  #staysWith(node: string, { sent, code, mayHaveRun }: AttemptFailure): boolean {
    const { waitMs } = this.plan;
    const away = !sent || code === "link_lost" || (code === "unavailable" && !mayHaveRun);
    if (!away) this.#stay = undefined;
    if (!away || waitMs === 0 || this.#stayOver !== undefined) return this.#stay !== undefined;
    this.#stay = node;
    this.#stayOver = this.parts.deadlines.add(waitMs, () => {
      this.#stay = undefined;
      (this.#excluded ??= new Set()).add(node);
      // It may be on its way there: if that fails, the next one is tried.
      if (this.#pause === undefined && this.#look === undefined) return;
      if (this.exchange !== undefined) return;
      this.#pause?.cancel();
      this.#stopLooking();
      this.#tryNext(this.parts.host.now());
    });
    return true;
  }

  #waitForRelated(): void {
    const { parts, plan } = this;
    this.#park();
    this.#relatedOver = parts.related.wait(plan.related!, () => {
      this.#excluded = undefined;
      this.#tryNext(parts.host.now());
    });
  }

  /** Every able node has been tried. */
  #endRound(): void {
    const pauseMs = this.#retries.nextRoundMs(this.parts.host.random());
    this.#excluded = undefined;
    this.#park();
    this.#pause = this.parts.deadlines.add(pauseMs, () => {
      this.#pause = undefined;
      this.#tryNext(this.parts.host.now());
    });
  }

  #waitForServer(): void {
    if (this.#look !== undefined) return;
    const { routing, host } = this.parts;
    const { balancer, target } = this.plan;
    this.#look = () => {
      const choice = { balancer, only: this.#only };
      if (this.#choose(host.now(), choice) === undefined) return;
      this.#stopLooking();
      this.#tryNext(host.now());
    };
    this.#park();
    if (routing.wait(target.service, this.#look)) return;
    this.#look = undefined;
    routing.foundNoServer(target.service);
    this.#giveUp(
      this.#error("overloaded", "too many calls are already waiting for a server of this service"),
    );
  }

  #stopLooking(): void {
    if (this.#look === undefined) return;
    this.parts.routing.stopWaiting(this.#look);
    this.#look = undefined;
  }

  #park(): void {
    this.#waited = true;
    if (this.#parked) return;
    this.#parked = true;
    this.parts.parking.enter(this);
  }

  #unpark(): void {
    if (!this.#parked) return;
    this.#parked = false;
    this.parts.parking.leave(this);
  }

  /** Of an attempt that leaves now, for its server. */
  #leftMs(): number {
    const { plan } = this;
    // A first attempt that waited for nothing leaves in the moment in which the call began.
    if (this.#attempts === 1 && !this.#waited) return wireDeadline(plan.timeoutMs)!;
    return wireDeadline(plan.timeoutMs - this.spentMs)!;
  }

  // The end.

  /** Sets the deadline anew; the call that this one is made for may have an earlier one. */
  #expireIn(ms: number): void {
    this.#deadline?.cancel();
    const left = Math.min(ms, this.plan.ambient?.deadline() ?? Infinity);
    this.#deadline = left === Infinity
      ? undefined
      : this.parts.deadlines.add(left, () => this.#expired());
  }

  #expired(): void {
    if (this.over) return;
    const { target, timeoutMs, node } = this.plan;
    if (this.#look !== undefined || (this.#attempts === 0 && this.plan.timeoutMs > 0)) {
      this.parts.routing.foundNoServer(target.service);
      const known = this.parts.routing.versions(target.service);
      const denied = this.parts.routing.denied(target.service);
      const message = this.parts.router.whyStranded(target.service, this.#route) ??
        nobodyServes(target.routing, known, denied, node);
      return this.#giveUp(this.#error("unavailable", message));
    }
    const last = this.#lastFailure;
    if (last !== undefined && this.exchange === undefined) {
      // It is not the answer that was late: no server could be asked again.
      const message = `${last.message}; tried for ${Math.round(timeoutMs)} ms`;
      return this.#reject({ ...last, message });
    }
    const message = `no answer within ${Math.round(timeoutMs)} ms` +
      (last === undefined ? "" : `; previous attempt: ${last.message}`);
    this.#blame("deadline_exceeded");
    this.#giveUp(this.#error("deadline_exceeded", message, last?.cause), "deadline_exceeded");
  }

  #aborted(): CallError {
    return this.#error("aborted", "aborted by the caller's signal", this.plan.signal!.reason);
  }

  #reject(failure: AttemptFailure): void {
    this.#mayHaveRun ||= failure.mayHaveRun;
    this.#giveUp(callFailedLike(this.#progress(this.#mayHaveRun), failure));
  }

  #error(code: ErrorCode, message: string, cause?: unknown): CallError {
    // Whatever is under way has been sent, as far as anybody can tell.
    const mayHaveRun = this.#mayHaveRun || this.exchange !== undefined;
    return callFailed(this.#progress(mayHaveRun), code, message, cause);
  }

  #progress(mayHaveRun: boolean): CallProgress {
    return { target: this.plan.target, node: this.#node, attempts: this.#attempts, mayHaveRun };
  }

  /** The one node that may be tried, if there is such a one. */
  get #only(): string | undefined {
    return this.#bound?.id ?? this.plan.node ?? this.#stay;
  }

  #giveUp(error: CallError | undefined, reset?: ResetCode): void {
    if (this.over) return;
    const { exchange } = this;
    this.#finish();
    if (error?.mayHaveRun === false && this.#place !== undefined) this.#place.node = undefined;
    this.#endSpan(error);
    if (reset !== undefined) exchange?.reset(reset);
    if (error === undefined) return;
    if (this.plan.target.isCounted) this.parts.counts.failed++;
    this.failed(error);
  }

  #finish(): void {
    this.over = true;
    this.#leaveExchange();
    this.#unpark();
    this.#deadline?.cancel();
    this.#pause?.cancel();
    this.#stayOver?.cancel();
    this.#relatedOver?.[Symbol.dispose]();
    this.#stopLooking();
    this.#onAbort?.[Symbol.dispose]();
    this.plan.ambient?.release(this);
    this.#upload?.stop();
  }

  #endSpan(failure?: CallError): void {
    const span = this.#span;
    if (span === undefined) return;
    this.#span = undefined;
    if (this.#node !== undefined) span.set({ "mycnet.peer.id": this.#node.id });
    if (this.#attempts > 1) span.set({ "mycnet.attempts": this.#attempts });
    span.end(failure);
  }

  #leaveExchange(): void {
    if (this.#isRelated) {
      this.#isRelated = false;
      this.parts.related.leave(this.plan.related!);
    }
    if (this.exchange === undefined) return;
    this.#pause?.cancel();
    this.#pause = undefined;
    this.exchange = undefined;
    const { streaming, uploads } = this.plan.target;
    this.#node!.released(streaming || uploads);
  }
}
