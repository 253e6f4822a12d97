/** Routes a described call without making it, for `Services.route` and `Services.explain`. */
import {
  type Balancer,
  type RouteCandidate,
  type RouteExplanation,
  type RouteOptions,
  type RuleExplanation,
  type Selection,
  textOf,
} from "../../../../core/mod.ts";
import type { CallDependencies } from "../caller/attempts.ts";
import type { Offer } from "../directory/offers.ts";
import { type RoutingTarget, routingTarget } from "./ranking.ts";
import type { RouteRules } from "./route_rules.ts";
import type { Route } from "../rules/method_routes.ts";
import { encodeInput } from "../wire.ts";

type RouteProbeDependencies = Pick<CallDependencies, "host" | "routing" | "router"> & {
  readonly rules: RouteRules;
};

/** One routing decision. */
export class RouteProbe {
  /** The node that the call would go to. */
  readonly chosen: string | undefined;
  readonly #deps: RouteProbeDependencies;
  readonly #balancer: Balancer;
  /** The target without routing rules. */
  readonly #whole: RoutingTarget;
  readonly #selection: Selection;
  readonly #route: Route | undefined;
  /** The part of the route that takes the call. */
  readonly #stage: Route | undefined;
  /** The positions of the rules that match. */
  readonly #matching: readonly number[];
  /**
   * The error from a rule's function, which may throw for a call that is described without its
   * input.
   */
  readonly #failure: string | undefined;

  constructor(
    deps: RouteProbeDependencies,
    service: string,
    balancer: Balancer,
    call: RouteOptions,
  ) {
    const { routing, router, host } = this.#deps = deps;
    const { version = 1, method, affinity } = call;
    const now = host.now();
    this.#balancer = balancer;
    this.#whole = routingTarget(service, version, method);
    const routes = router.newRoutes({ routing: this.#whole, leastVersion: version });
    try {
      this.#route = routes?.assign(call);
    } catch (error) {
      this.#failure = `a routing rule's function failed: ${textOf(error)}`;
    }
    this.#matching = routes?.table.matching(call) ?? [];
    this.#stage = this.#route && router.stage(this.#route, now, {});
    const size = balancer.observeAttempt !== undefined && call.input !== undefined &&
      { inputBytes: encodeInput(call.input).length };
    const selection = this.#selection = { ...this.#target.selection, affinity, ...size };
    if (this.#failure !== undefined) return;
    this.chosen = routing.choose(this.#target, now, { balancer, selection })?.id;
  }

  /** Returns the reasons for the decision. */
  explain(): RouteExplanation {
    const { routing } = this.#deps;
    const { service } = this.#whole;
    const ranked = routing.explain(this.#target, this.#balancer, this.#selection);
    const others = routing.versions(service)
      .filter(({ node }) => !ranked.some((it) => it.node === node))
      .map((offer) => this.#unranked(offer));
    return {
      service,
      balancer: this.#balancer.id,
      chosen: this.chosen,
      nodes: [...ranked, ...others],
      ...(this.#stage && { rules: this.#rules(this.#stage) }),
    };
  }

  get #target(): RoutingTarget {
    return this.#stage?.pool.target ?? this.#whole;
  }

  #unranked(offer: Offer): RouteCandidate {
    const { node } = offer;
    if (this.#failure !== undefined) return { node, standing: "excluded", why: this.#failure };
    if (this.#deps.routing.lacksRules(this.#whole.service, offer)) {
      return { node, standing: "excluded", why: "the cluster's routing rules have not arrived" };
    }
    for (let at = this.#route; at !== undefined && at !== this.#stage; at = at.next) {
      const { target, group } = at.pool;
      const skipped = this.#deps.routing.explain(target, this.#balancer, this.#selection)
        .find((it) => it.node === node);
      if (skipped === undefined) continue;
      return { ...skipped, why: skipped.why ?? `it has ${group.label}, but is not usable` };
    }
    const why = this.#stage?.pool.refusal(offer);
    return why ? { node, standing: "excluded", why } : { node, standing: "unreachable" };
  }

  #rules(stage: Route): RuleExplanation {
    const { rules } = this.#deps;
    const { service } = this.#whole;
    const matching = this.#matching;
    const { group } = stage.pool;
    const skipped: string[] = [];
    for (let at = this.#route!; at.pool.group !== group; at = at.next!) {
      skipped.push(at.pool.group.label);
    }
    const list = rules.listed(service).map((it, at) => ({ ...it, matches: matching.includes(at) }));
    return { list, rule: group.rule || undefined, destination: group.label, skipped };
  }
}
