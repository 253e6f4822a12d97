/**
 * One outgoing session call: attempts on the key's owner until it answers or the deadline passes.
 *
 * Every attempt has the same client id and sequence number, by which the owner recognises a retry.
 * So a call is retried whether or not it may have run, and without a retry budget or a circuit
 * breaker. It moves as soon as the shard has another owner, even if the old one has not answered.
 *
 * A read that any copy can answer goes to the nearest one first, and to the owner if that fails.
 * While the owner cannot be reached, it tries the other copies.
 *
 * The handler itself may be what kills the owners. So a call counts its losses (call_losses.ts), is
 * kept apart from other suspects after the second (suspect_turns.ts), and fails after the fourth.
 */
import { type MessageFields, messageTypes } from "@mycnet/protocols/frame";
import {
  backoffMs,
  type CallError,
  type CallGate,
  codeOf,
  controlMethod,
  type Deadline,
  decodeFailure,
  editOf,
  type ErrorCode,
  type Exchange,
  type ExchangeHandlers,
  type Failure,
  isNotOwner,
  type MethodDescription,
  type NestedCall,
  onAbort,
  type PeerLink,
  type RecordToCheck,
  type SessionCall,
  sessionLimits,
  statedReason,
  storedKeyOf,
  textOf,
} from "../../../../core/mod.ts";
import { type Isolation, isolationOf, lossLimits } from "../../../shared/calls/suspects.ts";
import { readableCopies } from "../../../shared/shards/local_reads.ts";
import { placementKey } from "../../../shared/shards/placement.ts";
import type { AuthorizingServers } from "../authorization/authorizing_servers.ts";
import {
  type CallArguments,
  type CallDependencies,
  type CallPlan,
  type ExchangeEnd,
  failureOfReset,
  wireDeadline,
} from "../caller/attempts.ts";
import { closedGate, gateRefusal, placeAtGate } from "../caller/gated_calls.ts";
import { CallReport } from "../caller/call_report.ts";
import { callErrorOf } from "../wire.ts";
import type { Interruptions, Losses } from "./call_losses.ts";
import type { CallSeries } from "./call_numbers.ts";
import type { RoutedCall } from "./session_lane.ts";
import type { KnownHost, SessionRouter, SessionType } from "./session_router.ts";
import { canAnswer, canStore } from "./session_versions.ts";
import { decodeSessionCall, encodeSessionCall, noChain, withPredecessor } from "./session_wire.ts";
import { Turn } from "./suspect_turns.ts";
import { recordToCheckIn } from "./update_check.ts";

const callType = messageTypes["service.call"];
const backoff = { initial: 10, cap: 200, least: 0.5 };
/** How long a call waits for a lost shard to start again empty, in ms. */
const restartEmptyMs = 2000;
/** The deadline of a request to move a shard, in ms. */
const moveRequestMs = 1000;
/** The details of the error of a call that is given up after too many losses. */
const processLost = Object.freeze({ reason: "process_lost" });
/** A backup that refuses a read for one of these reasons leaves it to the owner. */
const backupFailures: readonly ErrorCode[] = [
  "unavailable",
  "overloaded",
  "rate_limited",
  "not_found",
];
/** A request to move a shard has no result: the call that waits watches the placement. */
const ignoreAnswer: ExchangeHandlers = {
  response() {},
  failure() {},
  closed() {},
  item() {},
  end() {},
  writable() {},
};

/** The dependencies of session calls. */
export interface SessionCallDependencies extends CallDependencies {
  readonly sessions: SessionRouter;
  readonly authorizing: AuthorizingServers;
}

/** The routing and retries that unary calls and subscriptions share. */
export abstract class OutgoingSessionCall implements ExchangeHandlers, NestedCall, RoutedCall {
  setIndex = -1;
  protected readonly deps: SessionCallDependencies;
  protected readonly plan: CallPlan;
  protected readonly args: CallArguments;
  protected exchange: Exchange | undefined;
  protected over = false;
  protected startedAtMs = 0;
  /** See `SessionCall.sequence`. A subscription has another in each attempt, and 0 here. */
  protected sequence = 0;
  /** The series that `sequence` belongs to. */
  protected series: CallSeries | undefined;
  #type!: SessionType;
  #lane: string | undefined;
  #shard: number | undefined;
  /** The node of the latest attempt. */
  #node: string | undefined;
  /** The directory's information on that node at the time. */
  #host: KnownHost | undefined;
  /** The shard's owner at the latest review. */
  #owner: string | undefined;
  /** Whether the latest attempt went to a backup. Only the first prefers one to the owner. */
  #backup: "untried" | "asked" | "passed" = "untried";
  /** The backups that were asked since the call last paused. */
  #askedBackups: string[] | undefined;
  #attempts = 0;
  #pauses = 0;
  #mayHaveRun = false;
  /** True if the latest attempt was sent ahead of the call's turn. */
  #isAhead = false;
  /** Why the latest attempt failed or could not be made. */
  #problem: string | undefined;
  /** True if the owner has said that the shard moves. A timeout passes that on. */
  #awaitsNewerHost = false;
  /** Set once the call has waited behind others to its key, and has got its turn. */
  #turnAtMs: number | undefined;
  #lostSinceMs: number | undefined;
  #interruptions: Interruptions | undefined;
  #turn: Turn | undefined;
  #awaitsRoom = false;
  /** Set while the call waits at the gate of a link. */
  #gated: { readonly gate: CallGate; readonly place: Disposable } | undefined;
  #deadline: Deadline | undefined;
  #pause: Deadline | undefined;
  #onAbort: Disposable | undefined;
  /** Undefined until the call begins. A stream may be abandoned before that. */
  #report: CallReport | undefined;

  constructor(deps: SessionCallDependencies, plan: CallPlan, args: CallArguments) {
    this.deps = deps;
    this.plan = plan;
    this.args = args;
  }

  /** Returns the body of the next attempt, or undefined to postpone it until `review`. */
  protected abstract body(): Uint8Array | undefined;
  /** The owner has answered, or has ended the stream. */
  protected abstract answered(body: Uint8Array): void;
  /** The call has failed. */
  protected abstract failed(error: CallError): void;
  /** The owner has another schema of the table, and asks for the caller's, or for its check. */
  protected describeFields(_shown: RecordToCheck | undefined): void {}
  /** The call is over and will not be retried. */
  protected finished(): void {}

  /** Returns a new number for this call, and sets its series. */
  protected takeNumber(): number {
    const { service, session, streaming } = this.plan.target;
    const type = this.deps.sessions.type(service);
    const isRead = streaming || (session!.readOnly && this.args.session!.transaction === undefined);
    const nowMs = this.deps.clock.now();
    this.series = (isRead ? type.reads : type.changes).seriesAt(nowMs);
    return this.series.begin(nowMs);
  }

  /** Returns the session fields of this call. */
  protected sessionCall(sequence: number): SessionCall {
    const { client, acknowledged } = this.series!;
    const { ambient, idempotencyKey } = this.plan;
    const { key, transaction, otherKeys } = this.args.session!;
    const { version, stateVersion, table } = this.plan.target.session!;
    return {
      key,
      otherKeys,
      client,
      sequence,
      acknowledged,
      chain: ambient?.sessions ?? noChain,
      idempotencyKey,
      transaction,
      version,
      stateVersion,
      tableCaller: table?.callerOf(this.args),
    };
  }

  /** Returns the session fields of one attempt to subscribe. */
  protected subscribeCall(): SessionCall {
    const sequence = this.takeNumber();
    const call = this.sessionCall(sequence);
    this.series!.finish(sequence);
    return call;
  }

  /** Starts the call, or queues it behind this node's earlier calls to the key. Never throws. */
  protected begin(): void {
    const { signal, ambient, timeoutMs, target: { service } } = this.plan;
    const { sessions, clock } = this.deps;
    this.#type = sessions.type(service);
    this.#report = new CallReport(this.deps, this.plan, true);
    this.startedAtMs = clock.now();
    if (signal?.aborted) return this.#aborted();
    if (timeoutMs <= 0) return this.fail("deadline_exceeded", "the deadline has already passed");
    if (sessions.isFull) return this.fail("overloaded", "too many session calls are unfinished");
    if (signal) this.#onAbort = onAbort(signal, () => this.#aborted());
    this.expireIn(timeoutMs);
    ambient?.adopt(this);
    if (this.over) return;
    const { transaction } = this.args.session!;
    if (transaction !== undefined && this.#mayKill) {
      this.#interruptions = sessions.losses.ofTransaction(transaction);
    }
    this.#lane = this.#laneOf();
    if (this.#type.enter(this.#lane, this)) return;
    const limit = sessionLimits.queuedCalls;
    this.fail("overloaded", `${limit} calls from this node are already waiting for this key`);
  }

  /** The queue that orders this call. A call must not wait behind one that is waiting for it. */
  #laneOf(): string | undefined {
    const { key, transaction } = this.args.session!;
    const { ambient, target } = this.plan;
    if (target.streaming || ambient?.sessions?.includes(`${target.service}/${key}`)) return;
    // A transaction orders its own calls.
    if (target.session!.readOnly || transaction !== undefined) return;
    // A gateway's call may wait for the calls that `authorize` makes. No key has a lone surrogate.
    return this.#isOfGateway ? `\ud800${key}` : key;
  }

  #findShard(): number | undefined {
    const key = storedKeyOf(this.args.session!.key);
    return this.#type.routes?.shardOf(placementKey(this.plan.target.session!.placement, key));
  }

  review(): void {
    if (this.over || this.setIndex < 0) return;
    const { routes } = this.#type;
    const shard = this.#shard = this.#findShard();
    const owner = shard === undefined ? undefined : routes!.owner(shard);
    const isLost = shard !== undefined && routes!.isLost(shard);
    if (this.exchange !== undefined) {
      if (shard === undefined || (this.#isOnRightNode(shard) && !isLost)) return;
      this.#abandonAttempt(`the shard has moved away from ${this.#node}`);
      if (this.over) return;
    }
    if (this.deps.parking.closed) return this.nodeStopped();
    if (isLost) return this.#shardLost();
    this.#lostSinceMs = undefined;
    const losses = this.#losses;
    if (losses !== undefined && losses.nodes.length >= lossLimits.setAside) {
      return this.#giveUpOnceConfirmed(losses);
    }
    if (owner === undefined) {
      // A change of the routes reviews the call.
      this.#problem = "the shard has no owner";
      this.#leaveGate();
      return;
    }
    // A new owner may need a moment to start its term. The pauses for the old one are too long for that.
    if (owner !== this.#owner) this.#pauses = 0;
    this.#owner = owner;
    if (this.#backup === "untried" && this.#askNearerBackup(shard!)) return;
    this.#backup = "passed";
    const { sessions } = this.deps;
    const { service, streaming } = this.plan.target;
    const link = sessions.link(owner, streaming);
    if (typeof link === "string") return this.#askOtherCopyOrWait(link);
    const host = this.#host = sessions.hostOn(link, service);
    if (host.refusal !== undefined) {
      return this.#wait(`${link.peer.id} is denied by policy: ${host.refusal}`);
    }
    // A call that may have run is finished before new ones start.
    const gate = this.#mayHaveRun ? undefined : closedGate(link, this.plan);
    if (gate !== undefined) return this.#waitAtGate(gate, link);
    const isFull = link.full && !(this.plan.priority === "critical" && link.takesCritical);
    if (isFull) return this.#waitForRoom(link);
    const isolation = isolationOf(losses?.nodes.length);
    if (isolation === undefined || this.#takeTurn(link, isolation)) this.#attempt(link, host);
    else this.#wait("it waits for other calls that were interrupted by the same crashes");
  }

  #isOnRightNode(shard: number): boolean {
    const routes = this.#type.routes!;
    if (this.#backup === "asked") return readableCopies(routes, shard).includes(this.#node!);
    return routes.owner(shard) === this.#node;
  }

  get #mayReadBackup(): boolean {
    return this.plan.target.session!.anyCopy && this.args.session!.transaction === undefined;
  }

  /** Sends a read to a backup that is nearer than the owner, if there is one. */
  #askNearerBackup(shard: number): boolean {
    if (!this.#mayReadBackup || this.plan.needsPrimary) return false;
    const link = this.deps.sessions.nearerBackup(this.#type, shard);
    return link !== undefined && this.#takesRead(link) && this.#askBackup(link);
  }

  #askOtherCopyOrWait(problem: string): void {
    const link = this.#findOtherCopy();
    this.#problem = problem;
    if (link === undefined || !this.#askBackup(link)) this.#wait(problem);
  }

  /** Returns the link to a backup that may stand in for an unreachable owner. It dials the others. */
  #findOtherCopy(): PeerLink | undefined {
    const { routes } = this.#type;
    if (!this.#mayReadBackup || routes === undefined || this.#shard === undefined) return undefined;
    if (isolationOf(this.#losses?.nodes.length) !== undefined) return undefined;
    for (const node of readableCopies(routes, this.#shard)) {
      if (node === this.#owner || this.#askedBackups?.includes(node)) continue;
      const link = this.deps.sessions.link(node, false);
      if (typeof link !== "string" && this.#takesRead(link)) return link;
    }
    return undefined;
  }

  /** True if a backup has room for this read, and has the caller's code. */
  #takesRead(link: PeerLink): boolean {
    if (link.full || closedGate(link, this.plan) !== undefined) return false;
    const { target } = this.plan;
    const { sessions, hostFields } = this.deps;
    const { isListed, refusal, offer } = sessions.hostOn(link, target.service);
    if (!isListed || refusal !== undefined || offer!.version < target.session!.version) {
      return false;
    }
    if (this.#wouldGoUnchecked(link, offer)) return false;
    return hostFields.differences(link, target) === undefined;
  }

  #askBackup(link: PeerLink): boolean {
    const body = this.body();
    if (body === undefined) return false;
    this.#host = this.deps.sessions.hostOn(link, this.plan.target.service);
    this.#backup = "asked";
    this.#askedBackups ??= [];
    this.#askedBackups.push(link.peer.id);
    this.#send(link, body);
    return true;
  }

  /** True if the call runs a handler that could end its process. */
  get #mayKill(): boolean {
    return !this.streaming && this.plan.target.session!.runsUserCode;
  }

  /** Undefined while they are too few to matter, as for most calls during a failover. */
  get #losses(): Losses | undefined {
    const interruptions = this.#interruptions;
    if (interruptions === undefined || interruptions.size < lossLimits.suspect) return undefined;
    return this.deps.sessions.losses.lossesOf(interruptions);
  }

  /** Notes that an attempt has ended without an answer, perhaps because its process has. */
  #interrupted({ link }: Exchange): void {
    if (!this.#mayKill) return;
    const { transaction } = this.args.session!;
    this.#interruptions = this.deps.sessions.losses.add(
      this.#interruptions,
      link.peer,
      transaction,
    );
  }

  /** Asks for a turn. Returns true once the call has it, or cannot wait for it any longer. */
  #takeTurn(link: PeerLink, isolation: Isolation): boolean {
    if (!this.#turn?.isFor(link, isolation)) {
      this.#endTurn();
      this.#turn = new Turn(link, this.deps.sessions.selfLink, isolation, () => this.review());
    }
    return this.#turn!.isGranted || this.isNearDeadline;
  }

  #endTurn(): void {
    this.#turn?.[Symbol.dispose]();
    this.#turn = undefined;
  }

  /** An owner that was only cut off takes its loss back, so the call waits to hear from it. */
  #giveUpOnceConfirmed(losses: Losses): void {
    const { nodes, unconfirmed } = losses;
    const isConfirmed = nodes.length - unconfirmed.length >= lossLimits.setAside;
    if (isConfirmed || this.#holdsUpLaterCalls) return this.#giveUp(losses);
    for (const node of unconfirmed) this.deps.sessions.link(node, false);
    this.#wait(`${unconfirmed.join(", ")} may have crashed while running it`);
  }

  #giveUp({ nodes }: Losses): void {
    const { service, method } = this.plan.target;
    const { key } = this.args.session!;
    const remedy = "Find out why the handler ends its process on this input, such as by running " +
      "out of memory. Do not repeat the call until that is fixed.";
    const fields = { service, method, key, crashed: nodes.join(", "), remedy };
    this.deps.host.log.error("Gave up a session call that keeps ending its process", fields);
    const message = `its process was lost ${nodes.length} times while it ran, so it is not retried`;
    // Outer calls would retry `unavailable` and `link_lost`.
    this.reject({ code: "internal", message, mayHaveRun: true, details: processLost, remedy });
  }

  /** True if calls to the same key wait behind this one, and cannot do so much longer. */
  get #holdsUpLaterCalls(): boolean {
    const later = this.#type.lane(this.#lane)?.calls.slice(1) ?? [];
    return later.some((it) => it.isNearDeadline);
  }

  sendAfter(previous: this): boolean {
    const link = previous.exchange?.link;
    // The owner looks for the predecessor among the calls of the same client.
    if (link === undefined || previous.series !== this.series) return false;
    if (this.exchange !== undefined) return this.exchange.link === link;
    const { sessions, parking } = this.deps;
    const { service, session } = this.plan.target;
    if (!link.usable || link.full || parking.closed) return false;
    if (closedGate(link, this.plan) !== undefined) return false;
    if (isolationOf(this.#losses?.nodes.length) !== undefined) return false;
    const host = this.#host = sessions.hostOn(link, service);
    const isOlder = (host.offer?.version ?? Infinity) < session!.version;
    if (this.#wouldGoUnchecked(link, host.offer)) return false;
    if (host.refusal !== undefined || isOlder) return false;
    if (this.deps.hostFields.differences(link, this.plan.target) !== undefined) return false;
    // Only the first call of a lane checks that its host honours a condition.
    if (editOf(this.args.options)?.expected !== undefined) return false;
    const body = this.body();
    if (body === undefined) return false;
    this.#isAhead = true;
    this.#send(link, withPredecessor(body, previous.sequence));
    return this.exchange !== undefined;
  }

  #attempt(link: PeerLink, { offer }: KnownHost): void {
    this.#isAhead = false;
    if (this.#attempts === 0 && this.plan.target.session!.runsUserCode) this.#checkTimeLeft();
    if (this.over) return;
    const body = this.body();
    if (body === undefined) return;
    if (this.#wouldGoUnchecked(link, offer)) return this.#awaitAuthorize(link, offer, body);
    const { method, session } = this.plan.target;
    const { version, minVersion } = session!;
    if (offer === undefined || offer.version >= version || method === controlMethod) {
      if (!this.#checkFields(link, offer, body)) return;
      const isFollowed = this.#type.lane(this.#lane)?.isOpen;
      return this.#send(link, isFollowed ? withPredecessor(body, 0) : body);
    }
    // The body has the input as it was when the call was made.
    const { call, input } = decodeSessionCall(body)!;
    const older = offer.described?.find((it) => it.name === method);
    const needed = Math.max(minVersion, offer.version + 1);
    const canMove = this.deps.sessions.isOffered(this.#type.name, needed);
    if (older && offer.version >= minVersion && this.#canAnswer(older, input, canMove)) {
      if (!this.#checkFields(link, offer, body)) return;
      return this.#send(link, encodeSessionCall({ ...call, version: offer.version }, input));
    }
    if (canMove) this.#askToMove(link, call, needed);
    const problem =
      `${link.peer.id} hosts version ${offer.version}, but the caller needs version ${version}`;
    // Later calls may not overtake this one, and the older host may be able to answer them.
    if (!this.#holdsUpLaterCalls) return this.#wait(problem);
    this.#failOnShard("unavailable", `${problem}, and later calls to this key cannot wait longer`);
  }

  /** A newer host is preferred for a table's new fields, since it may have an index on them. */
  #canAnswer(older: MethodDescription, input: unknown, canMove: boolean): boolean {
    const { schemas } = this.plan.target.session!;
    if (!this.#keepsWholeRecords(older)) return canAnswer(older, schemas(), input);
    return canStore(older, schemas(), input, !canMove);
  }

  /** True if the host stores and returns the fields that only this caller declares. */
  #keepsWholeRecords(method: MethodDescription | undefined): boolean {
    const isOwnSchema = this.plan.target.session!.table !== undefined && !this.#isOfGateway;
    return isOwnSchema && method?.wholeRecords === true;
  }

  get #isOfGateway(): boolean {
    return this.plan.ambient === undefined && this.plan.plainMetadata?.client !== undefined;
  }

  /**
   * Returns true if no field would be lost on the owner. Otherwise the call waits or fails. A shard
   * never moves to an older host for a call, because newer callers would move it back.
   */
  #checkFields(link: PeerLink, offer: KnownHost["offer"], body: Uint8Array): boolean {
    const differences = this.deps.hostFields.differences(link, this.plan.target);
    if (differences instanceof Promise) {
      this.#wait(`${link.peer.id} has not described its method`);
      return false;
    }
    if (this.#keepsWholeRecords(differences?.method)) return true;
    const refusal = differences?.refusal(decodeSessionCall(body)!.input);
    if (refusal === undefined) return true;
    // An unlisted owner is about to hand the shard over, or to be listed and asked to move it.
    if (offer === undefined) this.#wait(refusal.message);
    else {
      this.#node = link.peer.id;
      this.reject(refusal);
    }
    return false;
  }

  /** Fails a call that has waited so long in its lane that its handler would be given up. */
  #checkTimeLeft(): void {
    const lane = this.#type.lane(this.#lane);
    if (lane === undefined) return;
    const { target, timeoutMs } = this.plan;
    const nowMs = this.deps.clock.now();
    this.#turnAtMs = nowMs;
    const refusal = lane.durations.refusal(
      target.method,
      this.startedAtMs + timeoutMs - nowMs,
      nowMs,
      nowMs - this.startedAtMs,
    );
    if (refusal === undefined) return;
    const { code, message, remedy } = refusal;
    this.reject({ code, message, remedy, mayHaveRun: false });
  }

  /** True if the call needs an `authorize` function that the owner may not have. */
  #wouldGoUnchecked({ peer }: PeerLink, offer: KnownHost["offer"]): boolean {
    if (!this.plan.needsAuthorize) return false;
    if (offer !== undefined) return !offer.authorizes;
    return !this.deps.routing.upholdsAuthorize(peer, this.#type.name);
  }

  /** Has the shard moved. Among hosts of one version, those with `authorize` count as newer. */
  #awaitAuthorize(link: PeerLink, offer: KnownHost["offer"], body: Uint8Array): void {
    const version = offer?.version ?? Infinity;
    const offers = this.deps.routing.versions(this.#type.name);
    if (offers.some((it) => it.authorizes && it.version >= version)) {
      this.#askToMove(link, decodeSessionCall(body)!.call, version + 1);
    }
    this.#wait(`${link.peer.id} hosts it without an \`authorize\` function`);
  }

  get isNearDeadline(): boolean {
    return this.deps.clock.now() - this.startedAtMs >= 0.75 * this.plan.timeoutMs;
  }

  #askToMove(link: PeerLink, call: SessionCall, version: number): void {
    if (!this.#type.mayAskToMove(this.#shard!, this.deps.clock.now())) return;
    const { metadata, priority } = this.plan;
    const route = `${this.#type.name}/${controlMethod}`;
    const body = encodeSessionCall({ ...call, otherKeys: undefined }, ["move", `${version}`]);
    try {
      link.open(
        callType,
        { route, deadlineMs: moveRequestMs, priority, metadata },
        body,
        false,
        ignoreAnswer,
      );
    } catch {
      // The call asks again.
    }
  }

  #send(link: PeerLink, body: Uint8Array): void {
    const { target, ambient, timeoutMs, priority, metadata } = this.plan;
    const leftMs = target.streaming
      ? ambient?.deadline() ?? Infinity
      : timeoutMs - (this.deps.clock.now() - this.startedAtMs);
    const deadlineMs = wireDeadline(leftMs);
    const fields = {
      route: target.route,
      deadlineMs,
      priority,
      metadata,
      trace: this.#report?.trace,
    };
    this.#pause?.cancel();
    this.#leaveGate();
    if (this.#attempts > 0 && this.#node !== link.peer.id) {
      this.#report?.moved(this.#node!, link.peer.id);
    }
    this.#node = link.peer.id;
    this.#attempts++;
    try {
      this.exchange = link.open(callType, fields, body, false, this);
      link.gate?.sent();
    } catch (error) {
      if (codeOf(error) === "too_large") this.fail("too_large", textOf(error), error);
      else this.#wait(textOf(error));
    }
  }

  #wait(problem: string | undefined, then: () => void = () => this.review()): void {
    this.#problem = problem;
    this.#askedBackups = undefined;
    this.#pause?.cancel();
    this.#leaveGate();
    const pauseMs = backoffMs(backoff, this.#pauses, this.deps.host.random());
    // Only a whole pause lengthens the next. In a failover, each new record cuts one short.
    this.#pause = this.deps.deadlines.add(pauseMs, () => {
      this.#pauses++;
      then();
    });
  }

  #waitForRoom(link: PeerLink): void {
    this.#wait(`the link to ${link.peer.id} is congested`);
    if (this.#awaitsRoom) return;
    this.#awaitsRoom = true;
    link.writable().then(() => {
      this.#awaitsRoom = false;
      this.review();
    }, () => this.#awaitsRoom = false);
  }

  #waitAtGate(gate: CallGate, link: PeerLink): void {
    if (this.#gated?.gate === gate) return;
    this.#pause?.cancel();
    this.#leaveGate();
    const place = gate.wait({
      ...placeAtGate(this.plan, this.deps.clock.now() - this.startedAtMs),
      resume: () => {
        this.#gated = undefined;
        this.review();
      },
      refuse: () => {
        this.#node = link.peer.id;
        this.reject(gateRefusal);
      },
    });
    this.#gated = { gate, place };
  }

  #leaveGate(): void {
    this.#gated?.place[Symbol.dispose]();
    this.#gated = undefined;
  }

  #shardLost(): void {
    const nowMs = this.deps.host.now();
    const waitedMs = nowMs - (this.#lostSinceMs ??= nowMs);
    if (this.plan.target.session!.mayStartEmpty && waitedMs < restartEmptyMs) this.#wait(undefined);
    else this.#failOnShard("state_lost", "all in-sync copies of the shard are gone");
  }

  #abandonAttempt(problem: string): void {
    const exchange = this.exchange!;
    this.exchange = undefined;
    exchange.reset("cancelled");
    this.#interrupted(exchange);
    this.#retrying({ code: "unavailable", message: problem, mayHaveRun: true });
  }

  #retrying(failure: Failure): void {
    const { code, message, mayHaveRun } = failure;
    this.#type.lane(this.#lane)?.backOff();
    this.#endTurn();
    this.#mayHaveRun ||= mayHaveRun;
    this.#problem = message;
    this.#awaitsNewerHost = statedReason(failure) === "awaits_newer_host";
    this.#report?.retried(this.#node!, code, this.#attempts);
  }

  #attemptFailed(failure: Failure, retry: boolean): void {
    this.exchange = undefined;
    if (!retry) return this.reject(failure);
    this.#retrying(failure);
    if (this.setIndex < 0) return;
    if (this.deps.parking.closed) this.nodeStopped();
    else if (!this.over) this.#wait(failure.message);
  }

  // Events of the exchange.

  item(_body: Uint8Array): void {}

  end(): void {}

  writable(): void {}

  get streaming(): boolean {
    return this.plan.target.streaming;
  }

  /** The owner may only be busy, so the attempt stays unless another link or copy responds. */
  silent(): void {
    const { exchange } = this;
    if (this.over || exchange === undefined) return;
    if (this.#backup === "asked" || this.#findOtherCopy() !== undefined) {
      this.#abandonAttempt(`${this.#node} is not responding`);
      return this.review();
    }
    this.#wait(`${this.#node} is not responding`, () => {
      if (this.exchange !== exchange || exchange.link.usable) return;
      const other = this.deps.sessions.link(this.#node!, this.streaming);
      if (typeof other === "string") return this.silent();
      this.#abandonAttempt(`a link to ${this.#node} is not responding`);
      this.review();
    });
  }

  response(_fields: MessageFields, body: Uint8Array): void {
    if (this.over) return;
    this.#mayHaveRun = true;
    this.exchange = undefined;
    if (this.#turnAtMs !== undefined && this.#attempts === 1) {
      const lane = this.#type.lane(this.#lane);
      lane?.durations.record(this.plan.target.method, this.#turnAtMs, this.deps.clock.now());
    }
    this.answered(body);
    if (!this.over) this.#finish();
  }

  failure(_fields: MessageFields, body: Uint8Array): void {
    if (this.over) return;
    const failure = decodeFailure(body);
    const { code, mayHaveRun, details, hadTurn } = failure;
    const shown = this.plan.target.session!.table && recordToCheckIn(details);
    const isAsked = shown !== undefined || (!mayHaveRun && Object(details).needsFields === true);
    if (isAsked) this.describeFields(shown);
    if (isAsked || (this.#isAhead && !mayHaveRun && !hadTurn)) return this.#awaitTurn();
    const isDeclined = isNotOwner(details) || (!mayHaveRun && backupFailures.includes(code));
    if (isDeclined && this.#backup === "asked") {
      this.#type.isRateLimited ||= code === "rate_limited";
      return this.#awaitTurn();
    }
    // A node that wakes from a pause sheds its backlog, and is probably not the owner any more.
    const wasShed = code === "overloaded" && !mayHaveRun && this.streaming;
    const hasMoved = code === "unavailable" && (!mayHaveRun || isNotOwner(details));
    const lacksMethod = code === "not_found" && !mayHaveRun && this.#mayBeOlderThanKnown;
    this.#attemptFailed(failure, hasMoved || wasShed || lacksMethod);
  }

  /** The call is sent again: in its turn, with its fields, or to the owner. That counts as no retry. */
  #awaitTurn(): void {
    this.exchange = undefined;
    this.#attempts--;
    this.#type.lane(this.#lane)?.backOff();
    this.review();
  }

  /** True if a host without the method may have been rolled back, or is not in the directory yet. */
  get #mayBeOlderThanKnown(): boolean {
    const { method, session } = this.plan.target;
    const { offer, isListed } = this.#host!;
    return session!.version > 1 && (!isListed || offer!.methods.has(method));
  }

  closed(reason: ExchangeEnd): void {
    if (this.over) return;
    const failure = failureOfReset(reason);
    if (failure.code === "link_lost" && failure.sent && this.exchange !== undefined) {
      this.#interrupted(this.exchange);
    }
    this.#attemptFailed(failure, failure.code === "link_lost" || failure.code === "unavailable");
  }

  // The end of the call.

  cancel(): void {
    this.fail("cancelled", "the parent call has ended");
  }

  nodeStopped(): void {
    if (this.exchange !== undefined && !this.streaming) return; // Its answer may still come.
    this.fail("closed", "this node is stopping or reloading");
  }

  /** The owner is serving a subscription, so the next failure starts a new backoff. */
  protected established(): void {
    this.#pauses = 0;
  }

  /** Replaces the deadline. The parent call may have an earlier one. */
  protected expireIn(ms: number): void {
    this.#deadline?.cancel();
    const leftMs = Math.min(ms, this.plan.ambient?.deadline() ?? Infinity);
    if (leftMs !== Infinity) {
      this.#deadline = this.deps.deadlines.add(leftMs, () => this.#expired());
    }
  }

  /** Fails the call from this side. */
  protected fail(code: ErrorCode, message: string, cause?: unknown): void {
    const details = this.#awaitsNewerHost ? { reason: "awaits_newer_host" } : undefined;
    this.reject({ code, message, mayHaveRun: this.exchange !== undefined, details }, cause);
  }

  /** Ends the call without an error, because the caller has stopped reading. */
  protected abandon(): void {
    if (!this.over) this.#finish();
  }

  #aborted(): void {
    this.fail("aborted", "aborted by the caller's signal", this.plan.signal!.reason);
  }

  #expired(): void {
    const losses = this.#losses;
    if (losses !== undefined && losses.nodes.length >= lossLimits.setAside) {
      return this.#giveUp(losses);
    }
    const { name, routes } = this.#type;
    const time = `${Math.round(this.plan.timeoutMs)} ms`;
    const problem = this.#problem === undefined ? "" : `; last problem: ${this.#problem}`;
    this.#shard = this.#findShard();
    if (this.exchange !== undefined && this.#isOwnerResponding) {
      const message = `no answer within ${time}, although the owner is up; the handler is slow, ` +
        `or the owner's health says why shard ${this.#shard} cannot commit`;
      this.fail("deadline_exceeded", message);
    } else if (this.exchange !== undefined) {
      this.#failOnShard("deadline_exceeded", `no answer within ${time}${problem}`);
    } else if (routes === undefined) {
      this.fail(
        "plugin_missing",
        "calling a session needs the replication-log plugin on this node",
      );
    } else if (this.#shard === undefined) {
      const message = `no node is known to host ${name} after ${time}: ${
        routes.describe(undefined)
      }`;
      this.fail("unavailable", message);
    } else if (routes.isLost(this.#shard)) {
      this.#failOnShard("state_lost", "all in-sync copies of the shard are gone");
    } else if (this.setIndex < 0) {
      this.fail("deadline_exceeded", `waited ${time} behind earlier calls to this key`);
    } else this.#failOnShard("unavailable", `no owner answered within ${time}${problem}`);
  }

  get #isOwnerResponding(): boolean {
    return this.exchange!.link.usable && this.#node === this.#type.routes?.owner(this.#shard!);
  }

  #failOnShard(code: ErrorCode, message: string): void {
    const shard = this.#shard;
    const copies = this.#type.routes?.describe(shard) ?? "its copies are unknown";
    this.fail(code, `${message} (shard ${shard ?? "unknown"}: ${copies})`);
  }

  /** Fails the call. */
  protected reject(failure: Failure, cause?: unknown): void {
    if (this.over) return;
    const { route, service, method, session } = this.plan.target;
    const node = this.#node;
    const { key } = this.args.session!;
    const label = session!.labelCall?.(key, method, this.args.input) ??
      `${route} of ${JSON.stringify(key)}`;
    const message = `${label}${node === undefined ? "" : ` on ${node}`}: ${failure.message}`;
    const error = callErrorOf(
      { ...failure, message, mayHaveRun: this.#mayHaveRun || failure.mayHaveRun },
      { service, method, node, attempts: this.#attempts, ...(cause !== undefined && { cause }) },
    );
    // A job or a step that lets this error escape would otherwise repeat the call.
    if (failure.details === processLost) Object.assign(error, { nonRetryable: true });
    this.#report?.failed(error.code);
    this.over = true;
    // Before the next call of the key starts, so that a reload takes them over in order.
    this.failed(error);
    this.#finish(error);
  }

  #finish(error?: CallError): void {
    this.#report?.closed();
    const { exchange } = this;
    this.over = true;
    this.exchange = undefined;
    exchange?.reset(error?.code === "deadline_exceeded" ? error.code : "cancelled");
    this.#deadline?.cancel();
    this.#pause?.cancel();
    this.#leaveGate();
    this.#endTurn();
    this.#onAbort?.[Symbol.dispose]();
    this.plan.ambient?.release(this);
    this.#report?.endSpan(this.#node, this.#attempts, error);
    this.finished();
    this.#type.leave(this.#lane, this);
  }
}
