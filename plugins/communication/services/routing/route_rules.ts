/** The balancer, weights and routing rules of each service, merged from their sources. */
import { type BreakerConfig, type RoutingRule, RuleTable } from "@mycnet/protocols/balancing";
import { type ListedRule, MycnetError, type RouteRule } from "../../../../core/mod.ts";
import { defaultHotSpotRate } from "./hot_spot.ts";

/** The load balancing settings of the configuration. */
export interface RouteSettings extends Required<Omit<RouteRule, "rules">> {
  /** By service. */
  readonly routes: Readonly<Record<string, RouteRule>>;
  /** The maximum number of servers per service that this node uses. */
  readonly subset: number;
  readonly breaker: BreakerConfig;
  /** The calls per second to one server above which it is a hot spot. */
  readonly hotSpotAbove?: number;
  /** The time over which a new server's share of the calls grows. Default 0. */
  readonly slowStartMs?: number;
}

type SourcedRule = RoutingRule & Pick<ListedRule, "source">;

/** The maximum number of services with settings or rules that are set at run time. */
export const maxRoutes = 1000;

/**
 * The load balancing settings of this node. Those set at run time override the configuration, and
 * those for one service override those for all.
 *
 * Routing rules are concatenated instead, so that an operator's canary cannot remove a tenant's pin
 * by accident: the configuration's, then the program's, then the cluster's. A rule replaces an
 * earlier one of the same name, in its position.
 */
export class RouteRules {
  readonly #settings: () => RouteSettings;
  /** The settings made at run time, by service. The empty name stands for all services. */
  readonly #given: Map<string, RouteRule>;
  readonly #cluster: Map<string, readonly RoutingRule[]>;
  /** The compiled rules by service, cached until the next change. */
  readonly #tables = new Map<string, RuleTable>();
  #tablesRevision = -1;
  #seen: RouteSettings | undefined;
  #revision = 0;

  /** `given` and `cluster` outlive this object. */
  constructor(
    settings: () => RouteSettings,
    given: Map<string, RouteRule>,
    cluster: Map<string, readonly RoutingRule[]> = new Map(),
  ) {
    this.#cluster = cluster;
    this.#settings = settings;
    this.#given = given;
  }

  /** Increases with every change. */
  get revision(): number {
    const settings = this.#settings();
    if (settings !== this.#seen) {
      this.#seen = settings;
      this.#revision++;
    }
    return this.#revision;
  }

  get subset(): number {
    return this.#settings().subset;
  }

  get breaker(): BreakerConfig {
    return this.#settings().breaker;
  }

  get hotSpotAbove(): number {
    return this.#settings().hotSpotAbove ?? defaultHotSpotRate;
  }

  get slowStartMs(): number {
    return this.#settings().slowStartMs ?? 0;
  }

  /** The id of the balancer of a service. */
  balancer(service: string): string {
    return this.#of(service).findLast((it) => it?.balancer !== undefined)!.balancer!;
  }

  /** The weights of a service's nodes. Unlisted nodes have weight 1. */
  weights(service: string): Readonly<Record<string, number>> {
    return Object.assign({}, ...this.#of(service).map((it) => it?.weights));
  }

  /** The cluster's rules that this node has received, by service. */
  get cluster(): ReadonlyMap<string, readonly RoutingRule[]> {
    return this.#cluster;
  }

  /** Applies the cluster's rules for a service. */
  setCluster(service: string, rules: readonly RoutingRule[]): void {
    this.#cluster.set(service, rules);
    this.#revision++;
  }

  /** The services that have routing rules, sorted. */
  services(): string[] {
    const { routes } = this.#settings();
    const names = new Set([...Object.keys(routes), ...this.#given.keys(), ...this.#cluster.keys()]);
    return [...names].filter((it) => this.#merged(it).length > 0).sort();
  }

  /** The routing rules of a service, in the order in which they are tried. */
  listed(service: string): ListedRule[] {
    return this.#merged(service).map(({ match, sticky, ...rule }) => ({
      ...rule,
      match: match && { ...match, when: match.when && true },
      sticky: typeof sticky === "function" ? true : sticky,
    }));
  }

  #merged(service: string): SourcedRule[] {
    const [, , configured, given] = this.#of(service);
    const byName = new Map<string, SourcedRule>();
    const add = (source: ListedRule["source"], rules: readonly RoutingRule[] = []) => {
      for (const rule of rules) byName.set(rule.name, { ...rule, source });
    };
    add("configuration", configured?.rules);
    add("program", given?.rules);
    add("cluster", this.#cluster.get(service));
    return [...byName.values()];
  }

  /** The routing rules of a service, compiled; undefined if there are none. */
  table(service: string): RuleTable | undefined {
    if (this.#tablesRevision !== this.revision) this.#tables.clear();
    this.#tablesRevision = this.#revision;
    let table = this.#tables.get(service);
    if (table !== undefined) return table;
    const rules = this.#merged(service);
    if (rules.length > 0) this.#tables.set(service, table = new RuleTable(service, rules));
    return table;
  }

  /** Returns the balancers that the configuration names, each with its key. */
  named(): { readonly where: string; readonly balancer: string }[] {
    const { balancer, routes } = this.#settings();
    return [
      { where: "plugins.services.balancer", balancer },
      ...Object.entries(routes).flatMap(([service, { balancer }]) =>
        balancer === undefined
          ? []
          : [{ where: `plugins.services.routes.${service}.balancer`, balancer }]
      ),
    ];
  }

  /** See `Services.setRoute`. @throws {MycnetError} `overloaded` for too many services. */
  set(service = "", change: RouteRule): void {
    const { rules = this.#given.get(service)?.rules, ...balancing } = change;
    const rule = rules?.length ? { ...balancing, rules } : balancing;
    if (Object.keys(rule).length === 0) this.#given.delete(service);
    else if (this.#given.size < maxRoutes || this.#given.has(service)) {
      this.#given.set(service, rule);
    } else {throw new MycnetError(
        "overloaded",
        `the limit of ${maxRoutes} per-service routing rules is reached`,
      );}
    this.#revision++;
  }

  /** Returns the settings that apply to a service, in increasing order of precedence. */
  #of(service: string): (RouteRule | undefined)[] {
    const settings = this.#settings();
    const configured = Object.hasOwn(settings.routes, service)
      ? settings.routes[service]
      : undefined;
    return [settings, this.#given.get(""), configured, this.#given.get(service)];
  }
}
