/**
 * Applies a service's routing rules to the calls of one method.
 *
 * Each group of nodes is a pool with a ranking of its own, which routing caches like any other. A
 * call gets a route: the pool that the rules assign it to, followed by those that it may fall back
 * to. A route ends with a pool that does not fall back. If that has no usable node at all, it
 * borrows those that are reserved by rules which do fall back: when every node has become a canary,
 * the other 95% of the calls still have servers.
 */
import type { NodeGroup, RoutedCall, RuleTable } from "@mycnet/protocols/balancing";
import type { Host } from "../../../../core/mod.ts";
import type { Offer } from "../directory/offers.ts";
import {
  type RankedNode,
  type Reach,
  type RoutingTarget,
  routingTarget,
  unlinkedRank,
} from "../routing/ranking.ts";
import type { RouteRules } from "../routing/route_rules.ts";
import type { Choice, Routing } from "../routing/routing.ts";
import type { ServerNode } from "../routing/server_node.ts";
import type { RuleCount, RuleCounts } from "./counts.ts";

/** The servers of one method in one group. */
export interface Pool {
  readonly group: NodeGroup;
  readonly target: RoutingTarget;
  readonly count: RuleCount;
  /** Returns why the rules keep a node out of the pool, or undefined if they do not. */
  refusal(offer: Offer): string | undefined;
}

/** A pool, and where a call goes if it cannot use that one. */
export interface Route {
  readonly pool: Pool;
  readonly next: Route | undefined;
}

/** A method as its routes see it. */
interface RuledMethod {
  readonly routing: RoutingTarget;
  /**
   * The lowest acceptable version. The version in `routing` is higher if the caller prefers one.
   */
  readonly leastVersion: number;
}

/** A method that caches its routes. */
export interface RoutedMethod extends RuledMethod {
  /** Its routes under the service's rules, if it has any, as of `rulesRevision`. */
  ruled: MethodRoutes | undefined;
  rulesRevision: number;
}

interface RuleRouterDependencies {
  readonly host: Host;
  readonly routing: Routing;
  readonly rules: RouteRules;
  readonly counts: RuleCounts;
}

/** The routes of one method under one version of the rules. */
export class MethodRoutes {
  readonly table: RuleTable;
  readonly #method: RuledMethod;
  readonly #counts: RuleCounts;
  readonly #random: () => number;
  /** By the index of the group, once a call was assigned to it. */
  readonly #routes: (Route | undefined)[];

  constructor(table: RuleTable, method: RuledMethod, { host, counts }: RuleRouterDependencies) {
    this.table = table;
    this.#method = method;
    this.#counts = counts;
    this.#random = () => host.random();
    this.#routes = table.groups.map(() => undefined);
  }

  /** Returns the route of a call. @throws what a rule's function throws. */
  assign(call: RoutedCall, fromRule = 0): Route {
    const group = this.table.assign(call, this.#random, fromRule);
    const route = this.#routes[group.index] ??= {
      pool: this.#pool(group, false),
      next: group.fallsBack ? undefined : { pool: this.#pool(group, true), next: undefined },
    };
    return group.fallsBack ? { pool: route.pool, next: this.assign(call, group.nextRule) } : route;
  }

  #pool(group: NodeGroup, borrowing: boolean): Pool {
    const { leastVersion, routing: { service, method, version: preferred } } = this.#method;
    // An offer is replaced when its node's record changes.
    const refusals = new WeakMap<Offer, string | undefined>();
    const refusal = (offer: Offer) => {
      if (!refusals.has(offer)) {
        const node = { ...offer.details(), version: offer.version };
        refusals.set(offer, this.table.refusal(group, node, borrowing));
      }
      return refusals.get(offer);
    };
    const target: RoutingTarget = {
      ...routingTarget(service, leastVersion, method),
      needsAuthorize: this.#method.routing.needsAuthorize,
      selection: { subject: service, method, group: `${service} ${group.label}` },
      narrow: (able) => preferring(preferred, able.filter((it) => !refusal(it.offer))),
    };
    return { group, target, refusal, count: this.#counts.of(service, group) };
  }
}

/** Applies a preferred version within a pool, so that a canary of it does not attract all calls. */
function preferring(version: number, able: RankedNode[]): RankedNode[] {
  const recent = able.filter(({ offer }) => offer.version >= version);
  return recent.some(({ rank }) => rank <= unlinkedRank) ? recent : able;
}

/** Finds the routes of methods, and the nodes on a route. */
export class RuleRouter {
  readonly #deps: RuleRouterDependencies;
  readonly #rules: RouteRules;
  readonly #routing: Routing;

  constructor(deps: RuleRouterDependencies) {
    this.#deps = deps;
    this.#rules = deps.rules;
    this.#routing = deps.routing;
  }

  /** Returns the routes of a method, cached in its target; undefined without rules. */
  routesOf(target: RoutedMethod): MethodRoutes | undefined {
    const { revision } = this.#rules;
    if (target.rulesRevision === revision) return target.ruled;
    target.rulesRevision = revision;
    return target.ruled = this.newRoutes(target);
  }

  /** Like `routesOf`, without the cache. */
  newRoutes(method: RuledMethod): MethodRoutes | undefined {
    const table = this.#rules.table(method.routing.service);
    return table && new MethodRoutes(table, method, this.#deps);
  }

  /** Returns the part of a route whose pool takes the next attempt. */
  stage(route: Route, now: number, { only, excluded }: Pick<Choice, "only" | "excluded">): Route {
    for (let at: Route | undefined = route; at !== undefined; at = at.next) {
      const { target, group } = at.pool;
      this.#routing.refresh(target, now);
      if (only !== undefined) {
        if (target.able.some(({ node }) => node.id === only)) return at;
        // The call waits for that node, or for related calls there, and must not borrow it.
        if (!group.fallsBack && target.isUsable) return at;
      } else if (target.isUsable) {
        // A pool that does not fall back keeps the retries of its calls.
        if (!group.fallsBack) return at;
        if (target.reachable.some((it) => !it.isRefusing && !excluded?.has(it.id))) return at;
      }
    }
    return lastResort(route, excluded);
  }

  /** Returns a node of a pool, like `Routing.choose`. */
  choose({ target }: Pool, now: number, choice: Choice): ServerNode | undefined {
    if (choice.selection === undefined) return this.#routing.choose(target, now, choice);
    const selection = { ...choice.selection, group: target.selection.group };
    return this.#routing.choose(target, now, { ...choice, selection });
  }

  /** Like `Routing.offered`, for the pool that would take the next attempt. */
  offered(route: Route, now: number, excluded: ReadonlySet<string>, reach: Reach): boolean {
    const { pool } = this.stage(route, now, { excluded });
    return this.#routing.offered(pool.target, excluded, reach);
  }

  /** Returns how rules have left a call without a server, or undefined if they are not the cause. */
  whyStranded(service: string, route: Route | undefined): string | undefined {
    const offers = this.#routing.versions(service);
    if (offers.some((it) => this.#routing.lacksRules(service, it))) {
      return `this node has not received the cluster's routing rules for ${service}`;
    }
    if (route === undefined) return undefined;
    while (route.next !== undefined) route = route.next;
    const { group, refusal } = route.pool;
    if (offers.some((it) => !refusal(it)) || (offers.length === 0 && group.rule === "")) {
      return undefined;
    }
    return group.rule === ""
      ? `routing rules reserve every server of ${service} for other calls`
      : `routing rule "${group.rule}" sends this call to ${group.label}, and no such server of ` +
        `${service} is available`;
  }
}

/**
 * If no pool has a usable node, returns the first with an avoided one. Only a dial can confirm that
 * it is down.
 */
function lastResort(route: Route, excluded: ReadonlySet<string> | undefined): Route {
  const { pool: { target }, next } = route;
  const hasOne = target.able.some(({ node, offer }) =>
    !excluded?.has(node.id) && (target.method === undefined || offer.methods.has(target.method))
  );
  return hasOne || next === undefined ? route : lastResort(next, excluded);
}
