/**
 * The types shared by outgoing calls, the classification of failed attempts, and the retry policy.
 */
import type { LatencyQuantile, RetryAllowance, RoutedCall } from "@mycnet/protocols/balancing";
import type { NodeRef, Priority } from "@mycnet/protocols/frame";
import {
  backoffMs,
  type Balancer,
  type CachedClock,
  CallError,
  type CallOptions,
  codeOf,
  codeOfReset,
  type Deadlines,
  type ErrorCode,
  type ExchangeHandlers,
  type Failure,
  type FileDescription,
  type GatewayTerms,
  hasTrait,
  type Host,
  type MethodDescription,
  type ParentCall,
  type Policy,
  type Selection,
  type SessionAddress,
  textOf,
} from "../../../../core/mod.ts";
import type { Tracing } from "../../../shared/calls/tracing.ts";
import type { TakeOver } from "../../../../core/node/program.ts";
import type { CallOutcomes, CountedMethod } from "./outcomes.ts";
import type { RelatedCalls, ReturnWait } from "./failover.ts";
import type { AwaitedCalls } from "./awaited_calls.ts";
import type { PlaceQueues } from "./place_queue.ts";
import type { KeyPins } from "./key_pins.ts";
import type { RoutingTarget } from "../routing/ranking.ts";
import type { Routing } from "../routing/routing.ts";
import type { RoutedMethod, RuleRouter } from "../rules/method_routes.ts";
import type { ServerNode } from "../routing/server_node.ts";
import { callErrorOf } from "../wire.ts";
import type { SessionTarget } from "../sessions/session_target.ts";
import type { CallerFields } from "../fields/comparison.ts";
import type { HostFields } from "../fields/host_fields.ts";

/** Counts of outgoing calls since the node started. */
export interface CallCounts {
  made: number;
  /** Calls and streams that have not ended. */
  open: number;
  failed: number;
  retried: number;
  /** Calls for which a hedge was sent. */
  hedged: number;
}

/** A call that has no open exchange: it waits for a server, a link or the next round. */
export interface ParkedCall {
  /** Fails the call because the node is stopping. */
  nodeStopped(): void;
}

/** Tracks parked calls, so that they fail when the node stops. No closing link would end them. */
export class ParkingLot {
  /** True once no more calls can be made. */
  closed = false;
  readonly #parked = new Set<ParkedCall>();

  enter(call: ParkedCall): void {
    this.#parked.add(call);
  }

  leave(call: ParkedCall): void {
    this.#parked.delete(call);
  }

  /** Fails all parked calls. */
  close(): void {
    this.closed = true;
    for (const call of this.#parked) call.nodeStopped();
    this.#parked.clear();
  }
}

/** The dependencies of outgoing calls. */
export interface CallDependencies {
  readonly host: Host;
  readonly clock: CachedClock;
  readonly deadlines: Deadlines;
  readonly routing: Routing;
  readonly router: RuleRouter;
  readonly hostFields: HostFields;
  readonly counts: CallCounts;
  readonly outcomes: CallOutcomes;
  readonly parking: ParkingLot;
  readonly keyPins: KeyPins;
  readonly placeQueues: PlaceQueues;
  readonly awaitedCalls: AwaitedCalls;
  readonly allowance: RetryAllowance;
  readonly related: RelatedCalls;
  /** The streams and uploads in flight, which could outlast their server's permission. */
  readonly openStreams: Set<OpenStream>;
  /** The budget for hedged calls. */
  readonly hedges: RetryAllowance;
  readonly tracing: Tracing;
}

/** A stream or an upload that a server has been sent. */
export interface OpenStream {
  reapplyPolicy(policy: Policy): void;
}

/** A method as the target of a client's calls. */
export interface MethodTarget extends RoutedMethod, CountedMethod {
  /** False for the runtime's own services, whose calls the metrics leave out. */
  readonly isCounted: boolean;
  /** See `isLongPoll`. */
  isLongPoll: boolean;
  readonly kind: MethodDescription["kind"];
  readonly idempotent: boolean;
  readonly streaming: boolean;
  readonly uploads: boolean;
  readonly timeoutMs: number | undefined;
  /** Set for a method of a session type. */
  readonly session: SessionTarget | undefined;
  /** The fields that a host must understand. Undefined for the runtime's own methods. */
  fields: CallerFields | undefined;
  /** The cached plan for calls without options. */
  usual: CallPlan | undefined;
  /** The method's latency quantile, created by its first hedged call. */
  usualTime?: LatencyQuantile;
}

/** The arguments of a call. */
export interface CallArguments {
  readonly input: unknown;
  readonly items?: AsyncIterable<unknown> | Iterable<unknown>;
  /** Called when a server has accepted a stream but has no item yet. */
  readonly accepted?: () => void;
  /** See {@linkcode Services.stream}. */
  readonly described?: ((file: FileDescription) => void) | undefined;
  /** Called with the position at which a subscription to a session starts. */
  readonly subscribed?: (after: number) => void;
  /** See {@linkcode Services.stream}. */
  readonly shareable?: ((feed: string) => void) | undefined;
  /** See {@linkcode Services.stream}. */
  readonly recheckable?: (check: (after: number) => Promise<void> | undefined) => void;
  readonly terms?: GatewayTerms | undefined;
  readonly options?: CallOptions;
  /** The headers of the gateway request that makes the call. */
  readonly headers?: RoutedCall["headers"];
  /** The session, for a method of a session type. */
  readonly session?: SessionAddress;
}

/** The resolved options of a call. Calls without options share one plan. */
export interface CallPlan {
  readonly target: MethodTarget;
  readonly timeoutMs: number;
  /**
   * True if the timeout covers only a server's acceptance of the stream, and not its first item.
   */
  readonly timeoutEndsOnAccept: boolean;
  /** For an upload whose caller has set no timeout: how long it may go without progress, in ms. */
  readonly idleMs: number | undefined;
  /** See `GatewayTerms.isRequired`. */
  readonly needsAuthorize: boolean;
  readonly signal: AbortSignal | undefined;
  readonly priority: Priority | undefined;
  readonly affinity: string | undefined;
  readonly fencingEpoch: number | undefined;
  readonly metadata: Uint8Array | undefined;
  /** The metadata before encoding, for routing rules. */
  readonly plainMetadata: RoutedCall["metadata"];
  readonly node: string | undefined;
  readonly attempts: number;
  readonly idempotencyKey: string | undefined;
  /**
   * The delay in ms before a second server is called; `"usual"` means the method's latency
   * quantile.
   */
  readonly hedge: number | "usual" | undefined;
  readonly balancer: Balancer;
  /** The balancer's input, if it differs from the target's default. */
  readonly selection: Selection | undefined;
  /** The parent call, if this call is made while serving one. */
  readonly ambient: ParentCall | undefined;
  /** Set if an unavailable node is retried for a while, before the call fails over to another. */
  readonly returnWait: ReturnWait | undefined;
  /**
   * For graceful failover: the key of the related calls, which must all be in flight on one node.
   */
  readonly related: string | undefined;
  readonly takeOver: TakeOver | undefined;
  /** True for a session's read that a backup has declined. */
  readonly needsPrimary?: boolean;
}

/**
 * Repeats, after a reload of this node, a call that the reload ended before it could run. Returns
 * undefined if the call failed for another reason, or cannot be taken over.
 */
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

/** The failure of one attempt. */
export interface AttemptFailure extends Failure {
  /** False if no byte left this process. */
  readonly sent: boolean;
  readonly cause?: unknown;
}

const longestDeadlineMs = 2 ** 32 - 1;

/** Converts a timeout to the frame's deadline field. Returns undefined for no deadline. */
export function wireDeadline(ms: number): number | undefined {
  return ms === Infinity ? undefined : Math.min(longestDeadlineMs, Math.max(1, Math.floor(ms)));
}

/** The reason why an exchange ended without a response. */
export type ExchangeEnd = Parameters<ExchangeHandlers["closed"]>[0];

/** Converts the end of an exchange to the failure of an attempt. */
export function failureOfReset(reason: ExchangeEnd): AttemptFailure {
  const { sent } = reason;
  const refused = reason.code === "overloaded" || reason.code === "unhandled" ||
    reason.code === "permission_denied";
  const message = reason.message === "" ? reason.code : reason.message;
  // Every node has a handler for calls, except while its services plugin stops or starts.
  const code = reason.code === "unhandled" ? "unavailable" : codeOfReset(reason.code);
  return { code, message, sent, mayHaveRun: sent && !refused };
}

/** Converts a dial error to the failure of a call. */
export function dialFailure(error: unknown): Failure {
  const code = codeOf(error);
  const known = code === "overloaded" || code === "closed";
  const message = `the node could not be reached: ${textOf(error)}`;
  return { code: known ? code : "unavailable", message, mayHaveRun: false };
}

/** Returns the error message for a call that found no server. */
export function noServerMessage(
  routing: Routing,
  { service, version }: RoutingTarget,
  only: string | undefined,
): string {
  const known = routing.versions(service);
  const denied = routing.denied(service);
  const nodes = known.slice(0, 5).map((it) => `${it.node} (version ${it.version})`).join(", ");
  const who = nodes === "" ? "no servers are known" : `known servers: ${nodes}`;
  const wanted = only === undefined ? "" : ` on ${only}`;
  const others = denied.length === 0
    ? ""
    : `; ${denied.join(", ")} denied by policy: plugins.policy.allow can let hyphae serve`;
  const advice = known
    .filter((it) => it.version >= version && (only === undefined || it.node === only))
    .values().map((it) => routing.relayAdvice(it.node)).find((it) => it !== "") ?? "";
  const missing = `no node serves ${service} version ${version} or higher${wanted}`;
  return `${missing}; ${who}${others}${advice}`;
}

const lost = "link_lost";
/** The backoff between two rounds over all eligible nodes. */
const roundBackoff = { initial: 50, cap: 1000, least: 0.5 };
/** Links lost within this time count as one failure. */
const sameFailureMs = 10;
/**
 * A call is not retried after this many servers died while serving it. The first may be a
 * coincidence.
 */
const maxLostServers = 2;
/** The largest retry budget that a frame can carry. */
const maxRetryBudget = 255;

/**
 * Decides whether a call may be retried, and charges its retry budget.
 *
 * - An attempt that was never sent, or was refused by a node that does not serve the method, is
 *   free. Any call retries it until its deadline, so the restart of a sole server is only a pause.
 * - An idempotent call is retried after any failure of the node, and any call is retried if an
 *   overloaded node did not start it. This costs one unit of the call's budget, and one of the
 *   service's budget on this node ({@linkcode RetryAllowance}).
 * - After a lost link, an idempotent call or a call with an idempotency key is retried for one unit
 *   of its own budget. Links lost at the same moment cost one unit together, because they usually
 *   have one cause, often on this node.
 * - A call may itself crash or freeze its server. After two servers have died with it, it is not
 *   sent to a third. Two that die at the same moment count as one ({@linkcode Retries.pauseMs}).
 *
 * The caller sets the budget. A nested call also draws on the budget of its parent, which it shares
 * with its siblings. The remaining budget travels in the request, and the response reports how much
 * of it the server's own calls have left. Retries at several layers therefore add up instead of
 * multiplying. (Retries used beyond a link that breaks are not reported.)
 */
export class Retries {
  readonly #deps: Pick<CallDependencies, "allowance" | "routing">;
  readonly #plan: CallPlan;
  #left: number;
  #sent = 0;
  /** The servers whose links were lost during the call, by id and generation. */
  #lost: Map<string, NodeRef> | undefined;
  #lostAtMs = -Infinity;
  #rounds = 0;
  /**
   * The pause before the retry that was just allowed, in ms. After a second loss at the same moment
   * it lets that moment pass. Otherwise a call could kill a server with each round trip, for free.
   */
  pauseMs = 0;

  constructor(deps: Pick<CallDependencies, "allowance" | "routing">, plan: CallPlan) {
    this.#deps = deps;
    this.#plan = plan;
    const { attempts, ambient } = plan;
    const own = attempts - 1;
    this.#left = ambient === undefined ? own : Math.min(own, ambient.retriesLeft);
  }

  /** Returns the budget to send with an attempt. */
  send(): number {
    return this.#sent = Math.min(
      this.#left,
      this.#plan.ambient?.retriesLeft ?? maxRetryBudget,
      maxRetryBudget,
    );
  }

  /** Records how much of the sent budget the server has left. */
  returned(left: number): void {
    const used = Math.max(0, this.#sent - left);
    this.#left = Math.max(0, this.#left - used);
    const { ambient } = this.#plan;
    if (ambient !== undefined) ambient.retriesLeft = Math.max(0, ambient.retriesLeft - used);
  }

  /**
   * Returns true, and charges the budget, if a failed attempt may be retried. `server` is the
   * attempt's node, if it was linked.
   */
  allowed(
    { sent, code, mayHaveRun }: AttemptFailure,
    nowMs: number,
    server: NodeRef | undefined,
  ): boolean {
    this.pauseMs = 0;
    if (!sent) return !hasTrait({ code }, "badRequest");
    if (code === "unavailable" && !mayHaveRun) return true;
    const { target, idempotencyKey } = this.#plan;
    // With an idempotency key, the server recognizes the retry.
    const again = target.idempotent
      ? hasTrait({ code }, "nodeFailure")
      : code === "overloaded"
      ? !mayHaveRun
      : idempotencyKey !== undefined && code === lost;
    if (!again) return false;
    const { allowance, routing } = this.#deps;
    if (code !== lost) return this.#spend() && allowance.spend(target.service);
    if (nowMs - this.#lostAtMs <= sameFailureMs) {
      this.pauseMs = sameFailureMs + 1;
      return true;
    }
    this.#lostAtMs = nowMs;
    const servers = this.#lost ??= new Map();
    if (server !== undefined) servers.set(`${server.id}@${server.generation}`, server);
    const fallen = [...servers.values()].filter((it) => !routing.hasUsableLink(it));
    return fallen.length < maxLostServers && this.#spend();
  }

  /** Returns the pause before the next round, after all eligible nodes have been tried. */
  nextRoundMs(random: number): number {
    return backoffMs(roundBackoff, this.#rounds++, random);
  }

  /** Takes one retry from the budget. Returns false if it is empty. */
  #spend(): boolean {
    const { ambient } = this.#plan;
    if (this.#left <= 0 || (ambient !== undefined && ambient.retriesLeft <= 0)) return false;
    this.#left--;
    if (ambient !== undefined) ambient.retriesLeft--;
    return true;
  }
}

/** The state of a call, for its error. */
export interface CallProgress {
  readonly target: MethodTarget;
  /** The node of the last attempt. */
  readonly node: ServerNode | undefined;
  readonly attempts: number;
  readonly mayHaveRun: boolean;
}

/** Creates the error for a failure on the calling side. */
export function callFailed(
  progress: CallProgress,
  code: ErrorCode,
  message: string,
  cause?: unknown,
): CallError {
  return new CallError(code, `${whereOf(progress)}: ${message}`, placeOf(progress, cause));
}

/** Creates the error of a call from the failure of its last attempt. */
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
