/** The servers that an outgoing call may still try. */
import type { NodeRef } from "@mycnet/protocols/frame";
import type { Selection } from "../../../../core/mod.ts";
import type { CallArguments, CallDependencies, CallPlan } from "./attempts.ts";
import type { PinnedNode } from "./key_pins.ts";
import { CallRoute } from "./call_route.ts";
import { bestRank, type RankedNode, type Reach, unlinkedRank } from "../routing/ranking.ts";
import type { Choice } from "../routing/routing.ts";
import type { Route } from "../rules/method_routes.ts";
import type { ServerNode } from "../routing/server_node.ts";

/** The state that a hedge inherits from the original call. */
export interface FirstAttempt {
  /** The servers that have been tried already. */
  readonly asked: ReadonlySet<string>;
  readonly route: Route | undefined;
}

/** Narrows the servers by a call's route, its idempotency key and its failed attempts. */
export class Candidates {
  /** The only incarnation that may run the call, because only it knows the idempotency key. */
  bound: NodeRef | undefined;
  /** With `failover: { wait }`: the failed node that is being retried. */
  awaited: string | undefined;
  /** The nodes that have failed in this round. */
  excluded: Set<string> | undefined;
  /** The nodes that have refused the call as full since it last waited for a place. */
  full: Set<string> | undefined;
  /** See `Selection.keepsAffinity`. */
  keepsAffinity = false;
  readonly #deps: CallDependencies;
  readonly #plan: CallPlan;
  /** Shared by the calls with one idempotency key, unless their method is idempotent. */
  #pin: PinnedNode | undefined;
  #callRoute: CallRoute | undefined;

  constructor(deps: CallDependencies, plan: CallPlan, first: FirstAttempt | undefined) {
    this.#deps = deps;
    this.#plan = plan;
    if (first === undefined) return;
    this.excluded = new Set(first.asked);
    this.keepsAffinity = true;
    this.#callRoute = CallRoute.inherit(first.route, plan);
  }

  /** The route under the service's rules; undefined without rules. */
  get route(): Route | undefined {
    return this.#callRoute?.route;
  }

  /** The only node that may be tried, if there is one. */
  get only(): string | undefined {
    return this.bound?.id ?? this.#plan.node ?? this.awaited;
  }

  /** The balancer's input for the next attempt, if it differs from the target's default. */
  get selection(): Selection | undefined {
    const { selection } = this.#plan;
    if (!this.keepsAffinity || selection?.affinity === undefined) return selection;
    return { ...selection, keepsAffinity: true };
  }

  /** Looks up the call's idempotency key. Returns true if an earlier call with it may have run. */
  followKey(now: number): boolean {
    const { target, idempotencyKey } = this.#plan;
    if (idempotencyKey === undefined || target.idempotent) return false;
    this.#pin = this.#deps.keyPins.pinOf(target.route, idempotencyKey, now);
    const { node } = this.#pin;
    if (node !== undefined) this.bindUnlessClaimed(node);
    return node !== undefined;
  }

  /** Binds the call to a server that may have run it, if only that one knows. Returns true if so. */
  bindUnlessClaimed(server: NodeRef): boolean {
    const isClaimed = this.#pin?.hasClaims === true;
    this.bound = isClaimed ? undefined : server;
    return !isClaimed;
  }

  /** Sets the node for later calls with the same idempotency key. */
  pinLaterCalls(node: PinnedNode["node"]): void {
    if (this.#pin !== undefined) this.#pin.node = node;
  }

  /** Leaves a node out for the rest of this round. */
  exclude(node: string): void {
    this.excluded ??= new Set();
    this.excluded.add(node);
  }

  /** Leaves out the rack of an excluded node, because a whole rack may have failed unnoticed. */
  excludeRackOf(node: ServerNode): void {
    const among = this.route?.pool.target ?? this.#plan.target.routing;
    for (const id of this.#deps.routing.rackOf(among, node, this.excluded!)) this.exclude(id);
  }

  /** Brings the route up to date with the rules. @throws if a rule's function does. */
  applyRules(args: CallArguments): void {
    const plan = this.#plan;
    const routes = this.#deps.router.routesOf(plan.target);
    if (routes !== undefined && plan.node === undefined && this.bound === undefined) {
      this.#callRoute ??= new CallRoute();
      this.#callRoute.assign(routes, plan, args);
    } else if (this.#callRoute !== undefined) this.#callRoute.route = undefined;
  }

  /** Returns a node on the route, or undefined if there is none. */
  choose(now: number, choice: Choice): ServerNode | undefined {
    const { routing, router } = this.#deps;
    if (this.route === undefined) return routing.choose(this.#plan.target.routing, now, choice);
    return this.#callRoute!.choose(router, now, choice);
  }

  /** True if an eligible node that is not excluded has the method. See `Routing.offered`. */
  offered(excluded: ReadonlySet<string>, reach: Reach): boolean {
    const { routing, router, host } = this.#deps;
    return this.route === undefined
      ? routing.offered(this.#plan.target.routing, excluded, reach)
      : router.offered(this.route, host.now(), excluded, reach);
  }

  /**
   * Returns the nodes on the route that are fit for the call. It rather waits for a full one of
   * those than go to one that is unhealthy or avoided.
   * @param only the only node that may be tried, if there is one.
   */
  fitNodes(now: number, only: string | undefined): ServerNode[] {
    const able = this.#rankedNodes(now);
    const worstRank = Math.max(bestRank(able), unlinkedRank);
    const isFit = ({ node, rank }: RankedNode): boolean =>
      only === undefined ? rank <= worstRank : node.id === only;
    return able.filter(isFit).map(({ node }) => node);
  }

  #rankedNodes(now: number): readonly RankedNode[] {
    const { routing } = this.#deps;
    if (this.route === undefined) {
      routing.refresh(this.#plan.target.routing, now);
      return this.#plan.target.routing.able;
    }
    const able: RankedNode[] = [];
    for (let at: Route | undefined = this.route; at !== undefined; at = at.next) {
      const { target, group } = at.pool;
      routing.refresh(target, now);
      able.push(...target.able);
      if (!group.fallsBack && target.isUsable) break;
    }
    return able;
  }

  /** True if this round has a node left besides that one. */
  hasOtherThan(node: string, reach: Reach): boolean {
    return this.only === undefined && this.offered(new Set(this.excluded).add(node), reach);
  }
}
