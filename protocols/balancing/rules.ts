/**
 * Routing rules: which group of nodes a call goes to, before a balancer picks one of them.
 *
 * Rules are tried in order. A rule that matches assigns its percentages of calls to its
 * destinations, and leaves the remainder to the rules after it. A call that no rule assigns goes to
 * the default group.
 *
 * A destination reserves the nodes that it selects. The first one to select a node owns it, and
 * only destinations with all of the owner's conditions may use it too. The default group has no
 * conditions, so it consists of the nodes that nobody owns.
 */
import { hashText, score } from "./rendezvous.ts";

/** A value to compare with, or a list of which any may match. Values are compared as strings. */
export type MatchValue = string | number | boolean | readonly (string | number | boolean)[];

/** The conditions of a rule. A call must meet all of them. */
export interface RuleMatch {
  /** The method name. */
  readonly method?: string | readonly string[];
  /** Call metadata, by key. */
  readonly metadata?: Readonly<Record<string, MatchValue>>;
  /** Headers of the gateway request, by name. The HTTP client chooses their values. */
  readonly headers?: Readonly<Record<string, MatchValue>>;
  /** Fields of the input, by dotted path such as `"order.country"`. */
  readonly input?: Readonly<Record<string, MatchValue>>;
  /** A synchronous test of the input, which is not validated yet. If it throws, the call fails. */
  // deno-lint-ignore no-explicit-any -- the methods of a service have different inputs.
  readonly when?: (input: any, call: RoutedCall) => boolean;
}

/** The source of a call's sticky key. Calls with the same key get the same destination. */
export type StickyKey =
  | { readonly metadata: string }
  | { readonly header: string }
  | { readonly input: string }
  // deno-lint-ignore no-explicit-any -- the methods of a service have different inputs.
  | ((input: any, call: RoutedCall) => string | undefined);

/** The nodes that meet all of the given conditions, and their share of a rule's calls. */
export interface RuleDestination {
  /** Tags in the node's certificate. A worker node cannot choose its own. */
  readonly tags?: Readonly<Record<string, string>>;
  /** Entries of the node's `metadata`, which it reports itself. */
  readonly nodeMetadata?: Readonly<Record<string, string>>;
  /** The exact version of the service on the node. */
  readonly version?: number;
  /** The share of the matching calls, 0 to 100. Default 100. */
  readonly percent?: number;
  /** True: other calls may use these nodes too. Default false. */
  readonly shared?: boolean;
}

/** Sends some calls of a service to a group of its nodes. */
export interface RoutingRule {
  /** Identifies the rule in metrics and errors. Renaming it reassigns the sticky keys. */
  readonly name: string;
  /** The calls that the rule applies to. Default: all. */
  readonly match?: RuleMatch;
  /** The destinations. If their percentages total under 100, later rules get the remainder. */
  readonly to: readonly RuleDestination[];
  /** Assigns calls by a hash of this key. Calls without the key are assigned at random. */
  readonly sticky?: StickyKey;
  /**
   * What happens when the destination has no usable node: the call fails, or goes on to the next
   * rule. Default: `"next"` if the percentages total under 100, otherwise `"fail"`.
   */
  readonly fallback?: "fail" | "next";
}

/** The parts of a call that rules can read. */
export interface RoutedCall {
  /** The method name. */
  readonly method?: string | undefined;
  /** The call's metadata, including what it inherits. */
  readonly metadata?: Readonly<Record<string, string>> | undefined;
  /** The headers of the gateway request that makes this call. */
  readonly headers?: { get(name: string): string | null } | undefined;
  /** The input, not yet validated. */
  readonly input?: unknown;
}

/** The parts of a node that destinations can read. */
export interface RoutedNode {
  /** The version of the service on the node. */
  readonly version: number;
  /** The tags in its certificate. */
  readonly tags: Readonly<Record<string, string>>;
  /** Its self-reported metadata. */
  readonly metadata: Readonly<Record<string, string>>;
}

/** A destination in a {@linkcode RuleTable}. */
export interface NodeGroup {
  /** Its position in {@linkcode RuleTable.groups}. */
  readonly index: number;
  /** The name of its rule; empty for the default group. */
  readonly rule: string;
  /** The position of the rule after its own. */
  readonly nextRule: number;
  /** Its conditions as text, e.g. `tags.tenant=acme`, or `default`. */
  readonly label: string;
  /** The destination as written. */
  readonly destination: RuleDestination;
  /** True if its calls go on to the next rule when it has no usable node. */
  readonly fallsBack: boolean;
}

type Reader = (call: RoutedCall) => string | null | undefined;

interface Condition {
  readonly kind: keyof typeof readers;
  readonly name: string;
  readonly read: Reader;
  readonly values: ReadonlySet<unknown>;
}

interface CompiledRule {
  readonly position: number;
  /** All conditions but the first, which the rule's index looks up. */
  readonly conditions: readonly Condition[];
  readonly when: RuleMatch["when"];
  readonly sticky: Reader | undefined;
  readonly salt: number;
  readonly groups: readonly NodeGroup[];
  /** Where the share of each group ends, from 0 to 1. */
  readonly ends: readonly number[];
}

const unconditional: Condition = {
  kind: "method",
  name: "*",
  read: () => "",
  values: new Set([""]),
};

/**
 * Consecutive rules, indexed by their first condition. That condition reads the same field in all
 * of them, or metadata under any key: a call has few keys, however many the rules name.
 */
class Run {
  readonly #first: Condition;
  readonly #byValue = new Map<unknown, CompiledRule[]>();
  readonly #byName: Map<string, Map<unknown, CompiledRule[]>>;

  constructor(first: Condition) {
    this.#first = first;
    this.#byName = new Map([[first.name, this.#byValue]]);
  }

  takes({ kind, name }: Condition): boolean {
    return kind === this.#first.kind && (kind === "metadata" || name === this.#first.name);
  }

  add({ name, values }: Condition, rule: CompiledRule): void {
    const byValue = this.#byName.get(name) ?? new Map<unknown, CompiledRule[]>();
    this.#byName.set(name, byValue);
    for (const value of values) byValue.set(value, [...byValue.get(value) ?? [], rule]);
  }

  /** Returns the rules whose first condition a call meets, in order. */
  find(call: RoutedCall): readonly CompiledRule[] | undefined {
    if (this.#byName.size === 1) return this.#byValue.get(this.#first.read(call));
    let found: CompiledRule[] | undefined;
    for (const key in call.metadata) {
      const rules = this.#byName.get(key)?.get(call.metadata[key]);
      if (rules === undefined) continue;
      found = found?.concat(rules).sort((a, b) => a.position - b.position) ?? rules;
    }
    return found;
  }
}

/** Returns the sum of a rule's percentages, without floating-point residue. */
export function totalPercent(to: readonly RuleDestination[]): number {
  return Math.round(1e6 * to.reduce((sum, { percent = 100 }) => sum + percent, 0)) / 1e6;
}

/** Returns a rule's fallback, or its default. */
export function fallbackOf(
  { fallback, to }: Pick<RoutingRule, "fallback" | "to">,
): "fail" | "next" {
  return fallback ?? (totalPercent(to) < 100 ? "next" : "fail");
}

/** Returns a destination's conditions as text, e.g. `tags.tenant=acme,version=2`. */
export function destinationLabel(
  { tags = {}, nodeMetadata = {}, version }: RuleDestination,
): string {
  return [
    ...Object.entries(tags).map(([name, value]) => `tags.${name}=${value}`),
    ...Object.entries(nodeMetadata).map(([name, value]) => `nodeMetadata.${name}=${value}`),
    ...(version === undefined ? [] : [`version=${version}`]),
  ].join(",") || "default";
}

/** The compiled rules of one service. */
export class RuleTable {
  /** The default group, and then every destination in the order of the rules. */
  readonly groups: readonly NodeGroup[];
  readonly #runs: Run[] = [];

  /** Compiles valid rules. The service's name makes its sticky assignments independent of others. */
  constructor(service: string, rules: readonly RoutingRule[]) {
    const groups: NodeGroup[] = [
      { index: 0, rule: "", nextRule: 0, label: "default", destination: {}, fallsBack: false },
    ];
    for (const [position, rule] of rules.entries()) {
      const own = rule.to.map((destination, at) => ({
        index: groups.length + at,
        rule: rule.name,
        nextRule: position + 1,
        label: destinationLabel(destination),
        destination,
        fallsBack: fallbackOf(rule) === "next",
      }));
      groups.push(...own);
      const [first = unconditional, ...conditions] = conditionsOf(rule.match);
      this.#add(first, {
        position,
        conditions,
        when: rule.match?.when,
        sticky: rule.sticky && stickyReader(rule.sticky),
        salt: hashText(`${service}/${rule.name}`),
        groups: own,
        ends: own.map((_, at) => totalPercent(rule.to.slice(0, at + 1)) / 100),
      });
    }
    this.groups = groups;
  }

  /**
   * Returns the group of a call.
   * @param random returns a number from 0 up to 1, for calls without a sticky key.
   * @param from the position of the first rule to try.
   * @throws what a rule's function throws.
   */
  assign(call: RoutedCall, random: () => number, from: number = 0): NodeGroup {
    const runs = this.#runs;
    for (let at = 0; at < runs.length; at++) {
      const rules = runs[at].find(call);
      if (rules === undefined) continue;
      for (let next = 0; next < rules.length; next++) {
        const rule = rules[next];
        if (rule.position < from || !matches(rule, call)) continue;
        const group = shareOf(rule, call, random);
        if (group !== undefined) return group;
      }
    }
    return this.groups[0];
  }

  /** Returns the positions of the rules whose conditions a call meets. Never throws. */
  matching(call: RoutedCall): number[] {
    const isMatched = (rule: CompiledRule) => {
      try {
        return matches(rule, call);
      } catch {
        return false;
      }
    };
    return this.#runs.flatMap((run) => run.find(call) ?? [])
      .filter(isMatched).map(({ position }) => position);
  }

  /**
   * Returns why a group may not use a node, or undefined if it may.
   * @param borrowing true: disregards the reservations of rules that fall back.
   */
  refusal(group: NodeGroup, node: RoutedNode, borrowing: boolean): string | undefined {
    if (!selects(group.destination, node)) return `it does not have ${group.label}`;
    const owner = this.groups.find(({ index, destination, fallsBack }) =>
      index > 0 && !destination.shared && !(borrowing && fallsBack) && selects(destination, node)
    );
    if (owner === undefined) return undefined;
    const { version = NaN, tags = {}, nodeMetadata: metadata = {} } = group.destination;
    if (selects(owner.destination, { version, tags, metadata })) return undefined;
    return `rule "${owner.rule}" reserves it for ${owner.label}`;
  }

  /** Returns the labels of the destinations that select none of these nodes. */
  unmatched(nodes: readonly RoutedNode[]): string[] {
    const empty = this.groups.slice(1).filter((it) =>
      !nodes.some((node) => selects(it.destination, node))
    );
    return [...new Set(empty.map((it) => it.label))];
  }

  #add(first: Condition, rule: CompiledRule): void {
    if (!this.#runs.at(-1)?.takes(first)) this.#runs.push(new Run(first));
    this.#runs.at(-1)!.add(first, rule);
  }
}

function matches({ conditions, when }: CompiledRule, call: RoutedCall): boolean {
  for (let at = 0; at < conditions.length; at++) {
    if (!conditions[at].values.has(conditions[at].read(call))) return false;
  }
  return when === undefined || Boolean(synchronous(when(call.input, call)));
}

/** A key keeps its point when the percentages change, so a growing first share keeps its keys. */
function shareOf(
  { sticky, salt, groups, ends }: CompiledRule,
  call: RoutedCall,
  random: () => number,
): NodeGroup | undefined {
  if (ends[0] >= 1) return groups[0];
  const key = sticky?.(call);
  const point = typeof key === "string" && key !== ""
    ? score(hashText(key), salt) / 2 ** 32
    : random();
  for (let at = 0; at < ends.length; at++) if (point < ends[at]) return groups[at];
  return undefined;
}

function selects({ tags, nodeMetadata, version }: RuleDestination, node: RoutedNode): boolean {
  if (version !== undefined && version !== node.version) return false;
  for (const name in tags) if (node.tags[name] !== tags[name]) return false;
  for (const name in nodeMetadata) if (node.metadata[name] !== nodeMetadata[name]) return false;
  return true;
}

function conditionsOf({ method, metadata, headers, input }: RuleMatch = {}): Condition[] {
  const each = (kind: keyof typeof readers, wanted: Readonly<Record<string, MatchValue>> = {}) =>
    Object.entries(wanted).map(([name, values]) => ({
      kind,
      name,
      read: readers[kind](name),
      values: new Set([values].flat().map(String)),
    }));
  return [
    ...each("metadata", metadata),
    ...each("header", headers),
    ...each("input", input),
    ...each("method", method === undefined ? {} : { method }),
  ];
}

const readers = {
  method: (): Reader => (call) => call.method,
  metadata: (key: string): Reader => (call) => call.metadata?.[key],
  header: (name: string): Reader => (call) => call.headers?.get(name),
  input(path: string): Reader {
    const names = path.split(".");
    return ({ input: value }) => {
      for (let at = 0; at < names.length; at++) {
        if (typeof value !== "object" || value === null) return undefined;
        value = (value as Record<string, unknown>)[names[at]];
      }
      return scalarText(value);
    };
  },
};

function stickyReader(sticky: StickyKey): Reader {
  if (typeof sticky === "function") {
    return (call) => scalarText(synchronous(sticky(call.input, call)));
  }
  if ("metadata" in sticky) return readers.metadata(sticky.metadata);
  return "header" in sticky ? readers.header(sticky.header) : readers.input(sticky.input);
}

function scalarText(value: unknown): string | undefined {
  if (typeof value === "string") return value;
  const type = typeof value;
  return type === "number" || type === "boolean" || type === "bigint" ? `${value}` : undefined;
}

/** A promise is truthy, so an async test would match every call. */
function synchronous(result: unknown): unknown {
  if (!(result instanceof Promise)) return result;
  result.catch(() => {});
  throw new TypeError("it returned a promise; it must be synchronous");
}
