/** What calls under way are made of, and how the ends of their attempts are judged. */
import type { RetryAllowance, RoutedCall, UsualTime } from "@mycnet/protocols/balancing";
import type { NodeRef, Priority } from "@mycnet/protocols/frame";
import { textOf } from "@mycnet/protocols/text";
import type { ExchangeHandlers } from "../../core/contracts/peers.ts";
import type {
  Balancer,
  CallOptions,
  MethodDescription,
  Selection,
} from "../../core/contracts/services.ts";
import { codeOf, type ErrorCode } from "../../core/kernel/errors.ts";
import type { Host } from "../../core/kernel/host.ts";
import { CallError, codeOfReset, type Failure } from "../../core/kit/failure.ts";
import type { LruCache } from "../shared/lru_cache.ts";
import { backoffMs, type Deadlines, type TurnClock } from "../../core/kit/time.ts";
import type { Tracing } from "../shared/tracing.ts";
import type { TakeOver } from "../../core/node/program.ts";
import type { Ambient } from "../../core/kit/call_context.ts";
import type { SessionAddress } from "../../core/kit/session_call.ts";
import type { RelatedCalls } from "./failover.ts";
import type { RoutingTarget } from "./ranking.ts";
import type { Routing } from "./routing.ts";
import type { RoutedMethod, RuleRouter } from "./rules/method_routes.ts";
import type { ServerNode } from "./server_node.ts";
import { callErrorOf } from "./wire.ts";
import type { SessionTarget } from "./session_target.ts";

/** What has been called since the node started. */
export interface CallCounts {
  made: number;
  failed: number;
  retried: number;
  /** Made twice, since the answer took long. */
  hedged: number;
}

/** A call that no exchange carries at present: it waits for a server, a link or another round. */
export interface ParkedCall {
  /** The node stops; nothing that it waits for will come. */
  nodeStopped(): void;
}

/** What ends calls that no link would end when the node stops. */
export class ParkingLot {
  /** True: no call can be made any more. */
  closed = false;
  readonly #parked = new Set<ParkedCall>();

  /** Until {@linkcode ParkingLot.leave}. */
  enter(call: ParkedCall): void {
    this.#parked.add(call);
  }

  /** It goes on, or is over. */
  leave(call: ParkedCall): void {
    this.#parked.delete(call);
  }

  /** Ends them all. */
  close(): void {
    this.closed = true;
    for (const call of this.#parked) call.nodeStopped();
    this.#parked.clear();
  }
}

/** What calls need of the node. */
export interface CallParts {
  readonly host: Host;
  readonly clock: TurnClock;
  readonly deadlines: Deadlines;
  readonly routing: Routing;
  readonly router: RuleRouter;
  readonly counts: CallCounts;
  readonly parking: ParkingLot;
  /** Where calls with an idempotency key went, by method and key. */
  readonly places: LruCache<KeyedPlace>;
  readonly allowance: RetryAllowance;
  readonly related: RelatedCalls;
  /** How many calls may be made twice. */
  readonly hedges: RetryAllowance;
  readonly tracing: Tracing;
}

/** A method as a client calls it. */
export interface MethodTarget extends RoutedMethod {
  readonly service: string;
  readonly method: string;
  readonly route: string;
  /** False for the runtime's own services, whose calls the metrics leave out. */
  readonly isCounted: boolean;
  readonly kind: MethodDescription["kind"];
  readonly idempotent: boolean;
  readonly streaming: boolean;
  readonly uploads: boolean;
  readonly timeoutMs: number | undefined;
  /** Set for a method of a session type. */
  readonly session: SessionTarget | undefined;
  /** Of calls without options, once there was one. */
  usual: CallPlan | undefined;
  /** What its answers usually take, once a call may be made twice. */
  usualTime?: UsualTime;
}

/** What a method was called with. */
export interface CallArguments {
  readonly input: unknown;
  readonly items?: AsyncIterable<unknown> | Iterable<unknown>;
  /** Told once a server has begun to serve a stream, and has nothing to say yet. */
  readonly accepted?: () => void;
  /** Told the position at which a subscription to a session starts. */
  readonly subscribed?: (after: number) => void;
  readonly options?: CallOptions;
  /** Of the gateway request that makes the call. */
  readonly headers?: RoutedCall["headers"];
  /** The session, for a method of a session type. */
  readonly session?: SessionAddress;
}

/** How a call is made: its options resolved. One plan serves all calls that are made alike. */
export interface CallPlan {
  readonly target: MethodTarget;
  readonly timeoutMs: number;
  /** True: the time is for a server to begin, and not for the first item. */
  readonly patient: boolean;
  readonly signal: AbortSignal | undefined;
  readonly priority: Priority | undefined;
  /** See CallOptions. */
  readonly affinity: string | undefined;
  /** See CallOptions. */
  readonly fencingEpoch: number | undefined;
  readonly metadata: Uint8Array | undefined;
  /** The same before encoding, for routing rules. */
  readonly plainMetadata: RoutedCall["metadata"];
  readonly node: string | undefined;
  readonly attempts: number;
  /** See CallOptions. */
  readonly idempotencyKey: string | undefined;
  /** After how long another server is asked as well, in ms. */
  readonly hedge: number | "usual" | undefined;
  readonly balancer: Balancer;
  /** What it is told, where that is more than the service. */
  readonly selection: Selection | undefined;
  /** The call being served that this one is made for. */
  readonly ambient: Ambient | undefined;
  /** For how long a node that is away is tried again before another one is, in ms. */
  readonly waitMs: number;
  /** Set where related calls are to be under way on one node alone: what they have in common. */
  readonly related: string | undefined;
  readonly takeOver: TakeOver | undefined;
}

/** Has a call taken over that ended because its node reloads; undefined if that is not why, or nobody takes it. */
export function takenOver(
  { takeOver, target }: Pick<CallPlan, "takeOver" | "target">,
  { input, items, options, session }: CallArguments,
  { code, mayHaveRun }: CallError,
  spentMs: number,
): Promise<unknown> | undefined {
  if (takeOver === undefined || code !== "closed" || mayHaveRun) return undefined;
  const args = target.uploads ? [input, items, options] : [input, options];
  if (session !== undefined) args.push(session);
  return takeOver(target.method, args, spentMs);
}

/** How an attempt ended without an answer. */
export interface AttemptFailure extends Failure {
  /** False: nothing left this process. */
  readonly sent: boolean;
  readonly cause?: unknown;
}

/** Failures of a node, rather than of the call: another node may do better. */
const othersMayDoBetter: ReadonlySet<string> = new Set([
  "link_lost",
  "unavailable",
  "overloaded",
]);
/** Failures that no node mends, even though nothing was sent. */
const nobodyDoesBetter: ReadonlySet<string> = new Set(["too_large", "invalid_argument"]);

const longestDeadlineMs = 2 ** 32 - 1;

/** Milliseconds as the frame takes them; undefined for no deadline. */
export function wireDeadline(ms: number): number | undefined {
  return ms === Infinity ? undefined : Math.min(longestDeadlineMs, Math.max(1, Math.floor(ms)));
}

/** An exchange that is over without an answer. */
export type ExchangeEnd = Parameters<ExchangeHandlers["closed"]>[0];

/** The end of an exchange, as a failure of the attempt. */
export function failureOfReset(reason: ExchangeEnd): AttemptFailure {
  const { sent } = reason;
  const refused = reason.code === "overloaded" || reason.code === "unhandled" ||
    reason.code === "permission_denied";
  const message = reason.message === "" ? reason.code : reason.message;
  // Every node handles calls, except while its services stop or start.
  const code = reason.code === "unhandled" ? "unavailable" : codeOfReset(reason.code);
  return { code, message, sent, mayHaveRun: sent && !refused };
}

/** A dial that failed, as a failure of the call. */
export function unreached(error: unknown): Failure {
  const code = codeOf(error);
  const known = code === "overloaded" || code === "closed";
  const message = `the node could not be reached: ${textOf(error)}`;
  return { code: known ? code : "unavailable", message, mayHaveRun: false };
}

/** Why a call still waits for a server. */
export function nobodyServes(
  target: RoutingTarget,
  known: ReturnType<Routing["versions"]>,
  denied: ReturnType<Routing["denied"]>,
  only: string | undefined,
): string {
  const { service, version } = target;
  const nodes = known.slice(0, 5).map((it) => `${it.node} (version ${it.version})`).join(", ");
  const who = nodes === "" ? "no servers are known" : `known servers: ${nodes}`;
  const wanted = only === undefined ? "" : ` on ${only}`;
  const others = denied.length === 0
    ? ""
    : `; ${denied.join(", ")} denied by policy: plugins.policy.allow can let hyphae serve`;
  return `no node serves ${service} version ${version} or higher${wanted}; ${who}${others}`;
}

const lost = "link_lost";
/** Between two rounds over all able nodes. */
const roundBackoff = { initial: 50, cap: 1000, least: 0.5 };
/** Links that are lost within so long are lost at one moment, in ms. */
const momentMs = 10;
/** Servers that may go down with a call: the first may be chance. */
const mostFallen = 2;
/** The most retries that the frame's field can say. */
const most = 255;

/**
 * Whether a call may be tried once more, and what that costs it.
 *
 * An attempt that never left, or that was refused by a node which does not serve
 * the method (any more, or yet), costs nothing, and any call may make another: it
 * tries for as long as its deadline allows, so that the restart of an only server
 * is a pause and no failure. An idempotent call is made again after all that is
 * the node's failure rather than its own, and any call that a node had no time to begin with. That
 * costs one unit of the call's budget, and one of what this node allows all calls of the service
 * together ({@linkcode RetryAllowance}). Links that go down at one moment are one misfortune, often
 * this node's own, and cost one unit together. But a call may itself be what kills or
 * freezes its server: one that two servers went down with is given to no third. A
 * call with an idempotency key, idempotent or not, pays the same for being made again
 * where it was lost.
 *
 * The budget is what the caller allows. A call that is made while serving another one also draws on
 * what that one has left, which its other calls draw on too. What is left goes along in the frame;
 * whoever serves the call tells what its own calls have used of it. So retries at several layers add
 * up instead of multiplying. (What is used below a link that breaks nobody tells.)
 */
export class Retries {
  readonly #parts: Pick<CallParts, "allowance" | "routing">;
  readonly #plan: CallPlan;
  #left: number;
  #sent = 0;
  /** Servers whose links were lost with the call, each start by its id and generation. */
  #lost: Map<string, NodeRef> | undefined;
  #lostAtMs = -Infinity;
  #rounds = 0;

  constructor(parts: Pick<CallParts, "allowance" | "routing">, plan: CallPlan) {
    this.#parts = parts;
    this.#plan = plan;
    const { attempts, ambient } = plan;
    const own = attempts - 1;
    this.#left = ambient === undefined ? own : Math.min(own, ambient.retriesLeft);
  }

  /** What goes along with an attempt. */
  send(): number {
    return this.#sent = Math.min(this.#left, this.#plan.ambient?.retriesLeft ?? most, most);
  }

  /** The server says how much of what it was sent is left. */
  returned(left: number): void {
    const used = Math.max(0, this.#sent - left);
    this.#left = Math.max(0, this.#left - used);
    const { ambient } = this.#plan;
    if (ambient !== undefined) ambient.retriesLeft = Math.max(0, ambient.retriesLeft - used);
  }

  /** An attempt has failed, at `server` if it was linked: whether another may be made. */
  allowed(
    { sent, code, mayHaveRun }: AttemptFailure,
    nowMs: number,
    server: NodeRef | undefined,
  ): boolean {
    if (!sent) return !nobodyDoesBetter.has(code);
    if (code === "unavailable" && !mayHaveRun) return true;
    const { target, idempotencyKey } = this.#plan;
    // With a key, the node that was asked would know the call again.
    const again = target.idempotent
      ? othersMayDoBetter.has(code)
      : code === "overloaded"
      ? !mayHaveRun
      : idempotencyKey !== undefined && code === lost;
    if (!again) return false;
    const { allowance, routing } = this.#parts;
    if (code !== lost) return this.#spend() && allowance.spend(target.service);
    if (nowMs - this.#lostAtMs <= momentMs) return true;
    this.#lostAtMs = nowMs;
    const servers = this.#lost ??= new Map();
    if (server !== undefined) servers.set(`${server.id}@${server.generation}`, server);
    const fallen = [...servers.values()].filter((it) => !routing.stands(it));
    return fallen.length < mostFallen && this.#spend();
  }

  /** Every able node has been tried: how long to pause before the next round, in ms. */
  nextRoundMs(random: number): number {
    return backoffMs(roundBackoff, this.#rounds++, random);
  }

  /** Takes one retry, if there is one. */
  #spend(): boolean {
    const { ambient } = this.#plan;
    if (this.#left <= 0 || (ambient !== undefined && ambient.retriesLeft <= 0)) return false;
    this.#left--;
    if (ambient !== undefined) ambient.retriesLeft--;
    return true;
  }
}

/**
 * The calls of one idempotency key. Only the start of the node that ran a call knows it again by its
 * key, so a repeat has to go there, whatever the balancer would choose. The key of a method that may
 * run twice needs none of this.
 */
export interface KeyedPlace {
  /** Where the last of them went; undefined while none has been sent, or none can have run. */
  node: NodeRef | undefined;
}

/** How far a call has come. */
export interface CallProgress {
  readonly target: MethodTarget;
  /** Where it was tried last. */
  readonly node: ServerNode | undefined;
  readonly attempts: number;
  readonly mayHaveRun: boolean;
}

/** A failure that arose on this side. */
export function callFailed(
  progress: CallProgress,
  code: ErrorCode,
  message: string,
  cause?: unknown,
): CallError {
  return new CallError(code, `${whereOf(progress)}: ${message}`, placeOf(progress, cause));
}

/** The failure of the last attempt, as that of the whole call. */
export function callFailedLike(progress: CallProgress, failure: AttemptFailure): CallError {
  const message = `${whereOf(progress)}: ${failure.message}`;
  const { mayHaveRun } = progress;
  return callErrorOf({ ...failure, message, mayHaveRun }, placeOf(progress, failure.cause));
}

function whereOf({ target, node }: CallProgress): string {
  return node === undefined ? target.route : `${target.route} on ${node.id}`;
}

function placeOf({ target, node, attempts, mayHaveRun }: CallProgress, cause: unknown) {
  const { service, method } = target;
  return {
    service,
    method,
    node: node?.id,
    attempts,
    mayHaveRun,
    ...(cause !== undefined && { cause }),
  };
}
