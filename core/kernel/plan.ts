/**
 * Validates a plugin configuration and sorts it into start order, before anything stops or starts.
 *
 * A `one` or `maybe` need is a hard edge: its provider starts first, and its restart restarts the
 * consumer. A `live` need is a soft edge to every provider: they start first too, but an edge that
 * would close a cycle is dropped, because live lists update in place. Ties keep the order of the
 * configuration, so the start order is deterministic.
 */
import { textOf } from "@mycnet/protocols/text";
import { copyRaw, sameRaw } from "./config.ts";
import { MycnetError } from "./errors.ts";
import { isPlugin, type Needs, type Permissions, type Plugin } from "./plugin.ts";
import { formatIssue, formatPath } from "./schema.ts";

/** One instance of a plugin, its module already imported. */
export interface Entry {
  /** The unique instance id: the key under `mycnet.plugins`. */
  readonly id: string;
  /** The plugin. The same object twice gives two instances. */
  readonly plugin: Plugin<unknown>;
  /** The configuration as written, not yet parsed. Default `{}`. */
  readonly config?: unknown;
  /** The configuration's key path, for error messages. Default: the instance id. */
  readonly path?: readonly string[];
}

/** An entry whose configuration has been parsed. */
export interface PreparedEntry {
  readonly id: string;
  readonly plugin: Plugin<unknown>;
  /** A copy of the unparsed configuration, to compare later ones with. */
  readonly raw: unknown;
  /** The parsed configuration. */
  readonly config: unknown;
  /** The configuration's key path. */
  readonly path: readonly string[];
}

/** True if two entries declare the same instance with the same configuration. */
export function isSameEntry(a: PreparedEntry, b: PreparedEntry): boolean {
  return a.id === b.id && a.plugin === b.plugin && sameRaw(a.raw, b.raw);
}

/** True if two plans have the same entries. */
export function isSamePlan(a: readonly PreparedEntry[], b: readonly PreparedEntry[]): boolean {
  return a.length === b.length && a.every((entry) => b.some((it) => isSameEntry(it, entry)));
}

/**
 * Validates all entries and returns them in start order.
 * @throws `plugin_invalid`, `config_invalid` (all issues of all plugins), `plugin_missing`,
 * `plugin_ambiguous` or `plugin_cycle`.
 */
export function prepare(wanted: readonly Entry[]): PreparedEntry[] {
  const problems: string[] = [];
  const seen = new Set<string>();
  const prepared: PreparedEntry[] = [];
  for (const { id, plugin, config = {}, path = [id] } of wanted) {
    if (!isPlugin(plugin)) {
      throw new MycnetError("plugin_invalid", `"${id}" is not a plugin`);
    }
    if (seen.has(id)) problems.push(`${id}: duplicate instance id`);
    seen.add(id);
    try {
      const raw = copyRaw(config);
      const parsed = plugin.parse(raw);
      if (parsed.ok) prepared.push({ id, plugin, raw, config: parsed.value, path });
      else problems.push(...parsed.issues.map((issue) => formatIssue(issue, path)));
    } catch (error) {
      problems.push(`${formatPath(path)}: ${textOf(error)}`);
    }
  }
  if (problems.length > 0) throw new MycnetError("config_invalid", problems.join("\n"));
  return startOrder(prepared);
}

/** A plugin instance in the dependency graph. */
export interface GraphNode {
  readonly id: string;
  readonly plugin: {
    readonly provides: { readonly id: string };
    readonly needs: Needs;
  };
}

/** Edges from an instance to the instances that start before it. */
type Edges = ReadonlyMap<string, readonly string[]>;

/**
 * The order of starting; stopping is its reverse.
 * @throws `plugin_missing`, `plugin_ambiguous` or `plugin_cycle`, naming the plugins and the capability.
 */
export function startOrder<N extends GraphNode>(nodes: readonly N[]): N[] {
  const hard = hardEdges(nodes);
  const byId = new Map(nodes.map((node) => [node.id, node]));
  sortTopologically(nodes, hard, byId); // Throws if the hard edges form a cycle.
  return sortTopologically(nodes, withSoftEdges(nodes, hard), byId);
}

/**
 * Returns a capability's only provider, or undefined if it has none. @throws `plugin_ambiguous`.
 */
export function soleProvider<N extends GraphNode>(
  nodes: readonly N[],
  capability: string,
  consumer: string,
): N | undefined {
  const found = nodes.filter((node) => node.plugin.provides.id === capability);
  if (found.length <= 1) return found[0];
  throw new MycnetError(
    "plugin_ambiguous",
    `"${consumer}" needs one "${capability}", but ${list(found.map(({ id }) => id))} provide it`,
  );
}

/** Returns the ids of the providers of a plugin's `one` and `maybe` needs. */
export function hardProviders(node: GraphNode, nodes: readonly GraphNode[]): string[] {
  const ids = new Set<string>();
  for (const need of Object.values(node.plugin.needs)) {
    if (need.arity === "live") continue;
    const provider = soleProvider(nodes, need.id, node.id);
    if (provider !== undefined) ids.add(provider.id);
    else if (need.arity === "one") {
      throw new MycnetError(
        "plugin_missing",
        `"${node.id}" needs "${need.id}", which no configured plugin provides`,
      );
    }
  }
  return [...ids];
}

function hardEdges(nodes: readonly GraphNode[]): Edges {
  return new Map(nodes.map((node) => [node.id, hardProviders(node, nodes)]));
}

/** Adds each soft edge that does not close a cycle. */
function withSoftEdges(nodes: readonly GraphNode[], hard: Edges): Edges {
  const edges = new Map([...hard].map(([id, providers]) => [id, [...providers]]));
  const byCapability = Map.groupBy(nodes, (node) => node.plugin.provides.id);
  for (const node of nodes) {
    for (const need of Object.values(node.plugin.needs)) {
      if (need.arity !== "live") continue;
      for (const provider of byCapability.get(need.id) ?? []) {
        if (!reaches(edges, provider.id, node.id)) edges.get(node.id)!.push(provider.id);
      }
    }
  }
  return edges;
}

function reaches(edges: Edges, from: string, to: string): boolean {
  const seen = new Set<string>();
  const open = [from];
  for (let at = open.pop(); at !== undefined; at = open.pop()) {
    if (at === to) return true;
    if (seen.has(at)) continue;
    seen.add(at);
    open.push(...edges.get(at)!);
  }
  return false;
}

function sortTopologically<N extends GraphNode>(
  nodes: readonly N[],
  edges: Edges,
  byId: ReadonlyMap<string, N>,
): N[] {
  const sorted = new Set<N>();
  const path: N[] = [];
  const visit = (node: N): void => {
    if (sorted.has(node)) return;
    if (path.includes(node)) throw cycleError([...path.slice(path.indexOf(node)), node]);
    path.push(node);
    for (const id of edges.get(node.id)!) visit(byId.get(id)!);
    path.pop();
    sorted.add(node);
  };
  nodes.forEach(visit);
  return [...sorted];
}

function cycleError(cycle: readonly GraphNode[]): MycnetError {
  const steps = cycle.slice(0, -1).map((node, at) =>
    `"${node.id}" needs "${cycle[at + 1]!.plugin.provides.id}" of "${cycle[at + 1]!.id}"`
  );
  return new MycnetError("plugin_cycle", `Plugin dependency cycle: ${steps.join(", ")}`);
}

function list(ids: readonly string[]): string {
  const quoted = ids.map((id) => `"${id}"`);
  return `${quoted.slice(0, -1).join(", ")} and ${quoted.at(-1)}`;
}

// The Deno permissions of a configuration: the union of those that its plugins need.

const kinds = ["net", "read", "write", "env", "sys", "run", "ffi"] as const;

/** Returns the union of permissions. `true` overrides any list; lists are sorted and unique. */
export function mergePermissions(all: readonly Permissions[]): Permissions {
  const merged: Partial<Record<keyof Permissions, readonly string[] | true>> = {};
  for (const kind of kinds) {
    const asked = all.map((permissions) => permissions[kind]).filter((it) => it !== undefined);
    if (asked.includes(true)) merged[kind] = true;
    else {
      const names = new Set((asked as readonly (readonly string[])[]).flat());
      if (names.size > 0) merged[kind] = [...names].sort();
    }
  }
  return merged;
}

/** Returns the permissions that all given plugins need. Throws if the configuration is invalid. */
export function declaredPermissions(wanted: readonly Entry[]): Permissions {
  return mergePermissions(
    prepare(wanted).map(({ plugin, config }) => plugin.permissions(config)),
  );
}
