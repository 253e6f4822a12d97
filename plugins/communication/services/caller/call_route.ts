/**
 * The route of one outgoing call under its service's routing rules.
 *
 * The rules assign a route once, and all attempts follow it unless the rules change. Only calls to
 * a service with rules allocate this state.
 */
import type { CallArguments, CallPlan } from "./attempts.ts";
import type { Choice } from "../routing/routing.ts";
import type { MethodRoutes, Route, RuleRouter } from "../rules/method_routes.ts";
import type { ServerNode } from "../routing/server_node.ts";

export class CallRoute {
  /** The route as of `#rulesRevision`; undefined while the call has none. */
  route: Route | undefined;
  #rulesRevision = -1;
  /** True once the metric of routing rules has counted the call. */
  #isCounted = false;

  /** Returns the state for a hedge, which follows the original call's route and is not counted. */
  static inherit(route: Route | undefined, plan: CallPlan): CallRoute {
    const state = new CallRoute();
    state.route = route;
    state.#rulesRevision = plan.target.rulesRevision;
    state.#isCounted = true;
    return state;
  }

  /** Assigns a route unless the current one is up to date. @throws if a rule's function does. */
  assign(routes: MethodRoutes, plan: CallPlan, { input, headers }: CallArguments): void {
    const { method, rulesRevision } = plan.target;
    if (this.route !== undefined && this.#rulesRevision === rulesRevision) return;
    this.#rulesRevision = rulesRevision;
    this.route = routes.assign({ method, metadata: plan.plainMetadata, headers, input });
  }

  /** Returns a node on the assigned route, or undefined if there is none. */
  choose(router: RuleRouter, now: number, choice: Choice): ServerNode | undefined {
    const { pool } = router.stage(this.route!, now, choice);
    const node = router.choose(pool, now, choice);
    if (node !== undefined && !this.#isCounted) {
      this.#isCounted = true;
      pool.count.calls++;
    }
    return node;
  }
}
