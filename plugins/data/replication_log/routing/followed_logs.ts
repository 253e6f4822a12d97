/** The logs whose primaries a node looks up, whether it hosts them or not. */
import {
  anySignal,
  type Coordination,
  type Host,
  type MetricFamily,
  type MetricSample,
  MycnetError,
  type Peers,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { ShardLayout } from "../../../shared/shards/layout.ts";
import { HostLinks } from "../hosts/host_links.ts";
import { RecordWriter } from "../records/record_writer.ts";
import { LogRecords } from "../records/records.ts";
import { Reachability } from "./reachability.ts";

/** The most logs whose records one node follows. */
const maxFollowed = 1024;
/** The most hosts that a health report names. */
const maxNamed = 32;

/** The dependencies of {@linkcode FollowedLogs}. */
export interface FollowedLogsDependencies {
  readonly host: Host;
  readonly peers: Peers;
  readonly coordination: Coordination;
  readonly isHosted: (name: string) => boolean;
}

/** Follows the records of logs. It has no periodic work until it is used. */
export class FollowedLogs implements Disposable {
  readonly #dependencies: FollowedLogsDependencies;
  readonly #stopped = new AbortController();
  readonly #records = new Map<string, LogRecords>();
  readonly #writer: RecordWriter;
  readonly #reachability: Reachability;

  constructor(dependencies: FollowedLogsDependencies) {
    const { host, peers, coordination, isHosted } = dependencies;
    this.#dependencies = dependencies;
    this.#writer = new RecordWriter(host, coordination, this.#stopped.signal);
    const links = new HostLinks(host, peers, this.#stopped.signal);
    this.#reachability = new Reachability(host, links, isHosted);
  }

  /** Describes the logs that this node only calls, and of which it reaches no host. */
  get problems(): string[] {
    return this.#reachability.unreachable.map(({ name, hosts }) => {
      const nodes = hosts.slice(0, maxNamed).map((it) => `"${it.node}"`).join(", ");
      return `"${name}" has all shards out of service: none of its hosts answers (${nodes})`;
    });
  }

  /** Supplies the hosted logs' samples for {@linkcode metric}. server.ts sets it. */
  hostedSamples: () => MetricSample[] = () => [];

  /** Counts the shards that do not answer, of hosted and of unreachable logs. */
  readonly metric: MetricFamily = {
    name: "mycnet_shards_unavailable",
    help: "Shards that do not answer, as far as this node can tell.",
    type: "gauge",
    read: () => [
      ...this.hostedSamples(),
      ...this.#reachability.unreachable.map((it) => ({
        labels: { log: it.name },
        value: it.shards ?? 0,
      })),
    ],
  };

  /** See `ReplicationLog.routes`. */
  routes(name: string): LogRecords {
    return this.#records.get(name) ?? this.#follow(name);
  }

  /** Returns a view of one layout's shards, which is watched until the signal aborts. */
  pinned(name: string, layout: ShardLayout, signal: AbortSignal): LogRecords {
    const { host, coordination } = this.#dependencies;
    const records = new LogRecords(host, coordination, name, this.#writer, layout);
    withoutCallContext(() => records.watch(anySignal(this.#stopped.signal, signal)));
    return records;
  }

  #follow(name: string): LogRecords {
    if (this.#records.size >= maxFollowed) {
      throw new MycnetError("overloaded", `this node already follows ${maxFollowed} logs`);
    }
    const { host, coordination } = this.#dependencies;
    const records = new LogRecords(host, coordination, name, this.#writer);
    this.#records.set(name, records);
    withoutCallContext(() => {
      records.watch(this.#stopped.signal);
      this.#reachability.follow(records);
    });
    return records;
  }

  [Symbol.dispose](): void {
    this.#stopped.abort(new MycnetError("closed", "this node is stopping or reloading"));
    this.#reachability[Symbol.dispose]();
  }
}
