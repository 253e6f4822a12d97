/** The local node's digest, views and actions, for both local and remote requests. */
import { z } from "zod";
import { networkHealth, type NodeView, stats } from "../summaries.ts";
import {
  type FailingCheck,
  type HealthReport,
  type Host,
  type LinkInfo,
  MycnetError,
  type NodeAction,
  type PeerInfo,
  type Providers,
  type TableEntry,
  textOf,
  withTimeout,
} from "../../../../core/mod.ts";
import { isEncrypting, isSecretsOnly } from "../../../shared/storage/sealing.ts";
import type { OwnEvent, Recorder } from "../../../../core/node/recorder.ts";
import { restartWhenIdle } from "../maintenance/single_restart.ts";
import type { needs } from "./needs.ts";
import type { Counters, Sampler } from "./sampler.ts";
import { servesViews } from "./survey.ts";
import { type Digest, latestThatFit } from "./wire.ts";
import { tryDecodeAs } from "../../../shared/encoding/decoding.ts";
import { maxEvents, maxListed, maxTables } from "./limits.ts";

/** The dependencies of the local views and actions. */
export interface ViewsDependencies extends Providers<typeof needs> {
  readonly host: Host;
  readonly signal: AbortSignal;
  readonly recorder: Recorder;
  /** Nodes whose last dial went unanswered and that have not been linked since. */
  readonly missed: Set<string>;
  /** The coordination tables that this node has used recently. */
  readonly tables: Set<string>;
  /** True once the node has drained. */
  readonly drain: { readonly isDone: boolean };
  /** Absent on a hyphae, whose views no other node reads. */
  readonly sampler: Sampler | undefined;
}

/** How long a discovery source has to answer, in ms. */
const waitMs = 3000;

/** See {@linkcode Digest}. */
export function digest(deps: ViewsDependencies, after: string | undefined): Digest {
  const { host, control, services, recorder, settings: { id } } = deps;
  const known = deps.peers.list();
  const linked = known.filter(({ links }) => links.some(isUp)).slice(0, maxListed);
  const troubles = services.records().find(({ node }) => node === id)?.troubles ?? {};
  const reports = [
    ...Object.entries(control.health().reports),
    ...Object.entries(troubles).map(([name, it]) => [`service ${name}`, it] as const),
  ];
  const events = recorder.events.after(after, maxEvents);
  return {
    at: host.wallTime(),
    startedAt: control.startedAt,
    processorMs: host.processorTime(),
    draining: control.draining,
    drained: deps.drain.isDone,
    supervised: control.supervised,
    logLevel: recorder.level ?? "info",
    failing: reports.filter(([, it]) => it.status !== "healthy").slice(0, 100)
      .map(([check, report]) => failingCheck(check, report)),
    methods: services.statistics().filter(({ calls }) => calls > 0).slice(0, maxListed).map(
      (it) => {
        const { service, method, calls, p50Ms, p99Ms } = it;
        const errors = Object.values(it.errors).reduce((a, b) => a + b, 0);
        const hasFailedLately = deps.sampler?.hasFailedLately(`${service}/${method}`, errors);
        return { service, method, calls, errors, hasFailedLately, p50Ms, p99Ms };
      },
    ),
    links: linked.map(linkTo),
    hyphae: linked.filter(({ type }) => type === "hyphae")
      .map(({ id, version, release, datacenter, rack }) => ({
        id,
        version,
        release,
        datacenter,
        rack,
      })),
    misses: misses(deps, known),
    tables: [...deps.tables],
    events: { ...events, items: events.items.map(forTimeline) },
  };
}

function failingCheck(
  check: string,
  { status, reason, refusesWrites }: HealthReport,
): FailingCheck {
  return { check, status, reason: reason ?? status, ...refusesWrites && { refusesWrites } };
}

/** Renames a failover's `id`, because the timeline has its own, and drops the list of moves. */
function forTimeline(event: OwnEvent): OwnEvent {
  if (event.type !== "failover") return event;
  const { id, moves: _, ...summary } = event;
  return { record: id, ...summary };
}

/** Reads the counters behind the charts. */
export function counters(
  { services, peers }: Pick<ViewsDependencies, "services" | "peers">,
): Counters {
  const served = services.statistics().filter((it) => it.calls > 0);
  return {
    methods: new Map(served.map(({ service, method, calls, errors, p99Ms }) => [
      `${service}/${method}`,
      { calls, errors: Object.values(errors).reduce((a, b) => a + b, 0), p99Ms },
    ])),
    linkBytes: new Map(
      peers.links().map(({ id, peer, info }) => [
        id,
        info.bytesSent + (peer.type === "hyphae" ? info.bytesReceived : 0),
      ]),
    ),
  };
}

function isUp({ state }: LinkInfo): boolean {
  return state === "up" || state === "draining";
}

function linkTo({ id, links }: PeerInfo): Digest["links"][number] {
  const rank = (it: LinkInfo) => (it.health === "unhealthy" ? 2 : 0) + (it.via ? 1 : 0);
  const [best] = links.filter(isUp).sort((a, b) => rank(a) - rank(b));
  const { transport, via, health } = best;
  const roundTripMs = best.roundTripMs && Math.round(best.roundTripMs * 100) / 100;
  const bytes = links.reduce((sum, it) => sum + it.bytesSent + it.bytesReceived, 0);
  return { to: id, transport, via, health, roundTripMs, profile: best.profile.wanted.name, bytes };
}

function misses(
  { missed, peers, signal }: ViewsDependencies,
  known: readonly PeerInfo[],
): string[] {
  const gone = known.filter(({ id, type, state, links }) =>
    type !== "hyphae" && state !== "left" && !links.some(isUp) &&
    (state === "dead" || missed.has(id))
  );
  // Redial them. If nothing else does, an old failure would be reported indefinitely.
  for (const { id } of gone.filter(servesViews).slice(0, 4)) {
    peers.connect(id, { signal, timeoutMs: 1000 }).catch(() => {});
  }
  return gone.slice(0, maxListed).map(({ id }) => id);
}

/**
 * Returns this node's views by name: the built-in views, and plugin routes that declare a `view`.
 * @param tables returns the coordination tables that any node uses.
 */
export function viewsOf(
  deps: ViewsDependencies,
  tables: () => Promise<readonly string[]>,
): ReadonlyMap<string, () => unknown> {
  const { sampler } = deps;
  const all: Map<string, () => unknown> = new Map(
    Object.entries(builtInViews(deps, tables, () => [...all.keys()])),
  );
  if (sampler !== undefined) all.set("history", () => sampler.history());
  if (deps.engines.size === 0) all.delete("store-counts");
  for (const group of deps.routes) {
    for (const { view, path } of group.operations ?? []) {
      if (view === undefined) continue;
      all.set(view, async () => {
        const request = new Request(`http://localhost${path}`);
        const response = await group.fetch(request, { administers: false });
        const body = await response.json();
        if (!response.ok) throw new MycnetError(body.code, body.detail);
        return body;
      });
    }
  }
  return all;
}

/** Returns the views that belong to no route. Clients take their types from here. */
export function builtInViews(
  deps: ViewsDependencies,
  tables: () => Promise<readonly string[]>,
  names: () => string[],
) {
  const { host, settings, control, peers, services, recorder, signal } = deps;
  const view: NodeView = {
    settings,
    control,
    wallTime: () => host.wallTime(),
    resources: () => host.resources?.(settings.stateDir),
    encrypted: isEncrypting,
    secretsOnly: isSecretsOnly,
    peers: () => peers,
    services: () => services,
    addresses: () => peers.addresses,
  };
  return {
    views: () => ({ views: names().sort() }),
    health: () => networkHealth(view),
    stats: () => stats(view),
    peers: () => ({ peers: peers.list() }),
    plugins: () => ({ plugins: control.plugins() }),
    services: () => ({ services: services.list(), figures: services.statistics() }),
    routing: () => ({
      balancers: [...deps.balancers].map(({ id }) => id),
      routes: services.list().map(({ service }) => services.explain(service.name)),
    }),
    config: () => recorder.config,
    logs: () => ({ lines: latestThatFit(recorder.lines.after().items) }),
    discovery: async () => ({
      sources: await Promise.all(
        [...deps.discoveries].map((it) =>
          withTimeout({ host, ms: waitMs, what: it.id, signal }, (limit) => it.discover(limit))
            .then((nodes) => ({ id: it.id, nodes }), (e) => ({ id: it.id, error: textOf(e) }))
        ),
      ),
    }),
    locks: async () => ({
      locks: await readEach(deps, await tables(), /^(lock|election)\//, lockOf, maxEntries),
    }),
    stores: async () => ({ stores: await readEach(deps, await tables(), /^store\//, storeOf) }),
    "opened-stores": async () => {
      const used = await tables();
      const namesOf = (kind: string): string[] =>
        used.filter((it) => it.startsWith(kind)).map((it) => it.slice(kind.length));
      return { primary: namesOf("store/"), latent: namesOf("latent/") };
    },
    "store-counts": async () => ({
      stores: await readEach(deps, await tables(), /^store\//, countOf, maxCounted + 1),
    }),
  };
}

/**
 * Summarizes the non-empty tables that match `kinds`. Reads one at a time, because they may be
 * large.
 */
async function readEach<Summary>(
  { engines: [engine], signal }: ViewsDependencies,
  tables: readonly string[],
  kinds: RegExp,
  tell: (entries: readonly TableEntry[]) => Summary,
  limit?: number,
): Promise<(Summary & { kind: string; name: string })[]> {
  if (engine === undefined) {
    throw new MycnetError("not_found", "this node runs no coordination plugin");
  }
  const told = [];
  for (const table of tables.filter((it) => kinds.test(it)).slice(0, maxTables)) {
    const { entries } = await engine.read(table, { limit, signal });
    const [kind] = table.split("/", 1);
    if (entries.length > 0) told.push({ kind, name: table.replace(kinds, ""), ...tell(entries) });
  }
  return told;
}

const maxEntries = 50;
const claim = z.object({ node: z.string().max(63), since: z.number() });

/** An entry of the view `locks`. */
export interface LockSummary {
  readonly kind: string;
  readonly name: string;
  readonly holder: string;
  /** When the holder requested the lock. */
  readonly since: number;
  readonly fence: number;
  readonly waiting: readonly string[];
}

function lockOf(entries: readonly TableEntry[]): Omit<LockSummary, "kind" | "name"> {
  const [{ node: holder, since }, ...rest] = entries.slice(0, maxEntries).map(({ value }) =>
    tryDecodeAs(claim, value) ?? { node: "?", since: 0 } // Any node can write there.
  );
  return { holder, since, fence: entries[0].created, waiting: rest.map(({ node }) => node) };
}

/** The view `store-counts` counts at most this many keys of a store. */
const maxCounted = 100;

/** An entry of the view `store-counts`. Unlike `stores`, that view never reads a whole store. */
export interface StoreCount {
  readonly name: string;
  readonly size: number;
  /** The store has more than `size` keys. */
  readonly hasMore: boolean;
}

function countOf({ length }: readonly TableEntry[]): Omit<StoreCount, "name"> {
  return { size: Math.min(length, maxCounted), hasMore: length > maxCounted };
}

/** Summarizes a store's keys. Values are application data and are left out. */
function storeOf(entries: readonly TableEntry[]) {
  const keys = entries.slice(0, maxEntries).map(({ key, value, revision }) => ({
    key,
    bytes: value.length,
    revision,
  }));
  return { size: entries.length, keys };
}

/** Runs an action on this node. A removal applies to `node` instead. */
export async function act(
  deps: ViewsDependencies,
  node: string,
  action: NodeAction,
  by: string,
): Promise<void> {
  const { maintenance, services, recorder, removal } = deps;
  if (action.do === "config") return void await recorder.set({ ...action, by });
  if (action.do === "logLevel") recorder.level = action.level;
  else if (action.do === "strategy") {
    const { service, balancer } = action;
    services.setRoute(service, balancer === undefined ? {} : { balancer });
  } else if (action.do === "remove") await removal.remove(node);
  else if (action.do === "restart" && deps.control.supervised) await restartWhenIdle(deps, node);
  else await maintenance[action.do](node);
  recorder.note("operator_action", { ...action, node, by });
}
