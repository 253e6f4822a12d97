/**
 * Real nodes inside your own `deno test`: no sockets, no keys, no processes. It also has the
 * conformance suite of each kind of plugin.
 *
 * @example Your service on three nodes.
 * ```ts
 * import { createTestCluster } from "@mycnet/runtime/testing";
 * import { defineService } from "@mycnet/runtime";
 * import { z } from "zod";
 *
 * const clock = defineService("clock", {
 *   version: 1,
 *   methods: { zone: { input: z.object({}), output: z.string(), idempotent: true } },
 * });
 *
 * await using cluster = await createTestCluster(3);
 * await using serving = cluster.nodes[0].serve(clock, { zone: () => "UTC" });
 * console.log(await cluster.nodes[2].client(clock).zone({}));
 * ```
 *
 * For time, loss and partitions under your control use the simulator
 * (`@mycnet/runtime/simulation`).
 * @module
 */
import { resolve } from "node:path";
import * as browser from "@mycnet/client";
import type { GatewayClient } from "./core/contracts/gateway.ts";
import type { TopicDefinition } from "./core/contracts/topics.ts";
import { servedName } from "./core/kit/topic_service.ts";
import type { QueueDefinition } from "./core/contracts/queues.ts";
import { type ServiceDefinition, services } from "./core/contracts/services.ts";
import type { SessionDefinition } from "./core/contracts/sessions.ts";
import type { WorkflowDefinition } from "./core/contracts/workflows.ts";
import type { BackupSource } from "./core/contracts/backup_source.ts";
import type { SessionCode, SessionFinding } from "./core/contracts/session_checks.ts";
import type { WorkflowCode, WorkflowFinding } from "./core/contracts/workflow_checks.ts";
import { bindMethods } from "./core/kit/bind_methods.ts";
import {
  invalidOption,
  nullable,
  option,
  type OptionRules,
  validateOptions,
  validateStrictly,
} from "./core/kit/options.ts";
import { mergeConfig, type NodeOptions } from "./core/node/config/options.ts";
import { readTestProject, type TestProject } from "./core/node/config/test_project.ts";
import { overPresets } from "./core/node/config/presets.ts";
// @ts-types="./core/node/opaque.d.ts"
import { createNodeWith } from "./core/node/create_node.ts";
import type { Node } from "./core/node/node.ts";
import { isRecord } from "./core/kernel/plugins_config.ts";
import type { Entry } from "./core/kernel/plan.ts";
import { MycnetError } from "./core/kernel/errors.ts";
import { createHost } from "./core/kernel/real_host.ts";
import { SimDatabases, simulatedDatabases } from "./simulator/databases.ts";
import {
  formGroup,
  type RaftParticipant,
  raftParticipants,
} from "./plugins/cluster/coordination/raft/formation.ts";
import { inProcessGateway } from "./plugins/communication/gateways/in_process.ts";
import { config as gatewayConfig } from "./plugins/communication/gateways/public/config.ts";
import { formatIssues } from "./core/kit/parsing.ts";
// @ts-types="./plugins/catalog/opaque.d.ts"
import { checkStates } from "./plugins/data/sessions/backup_check.ts";
// @ts-types="./plugins/catalog/opaque.d.ts"
import { checkRuns } from "./plugins/data/workflows/check/check.ts";
// @ts-types="./core/node/opaque.d.ts"
import { catalog } from "./plugins/catalog/mod.ts";
import { compareFailovers, type FailoverCheck } from "./plugins/conformance/engine.ts";
import { MemoryNetwork } from "./plugins/transports/memory.ts";

export * from "@mycnet/protocols/linearizability";
export type {
  BackupSource,
  FailoverCheck,
  SessionCode,
  SessionFinding,
  WorkflowCode,
  WorkflowFinding,
};
export { balancerConformance } from "./plugins/conformance/balancer.ts";
export {
  discoveryConformance,
  type DiscoveryConformanceOptions,
} from "./plugins/conformance/discovery.ts";
export { memoryExchangeConformance } from "./plugins/conformance/memory_exchange.ts";
export {
  sporeExchangeConformance,
  type SporeExchangeConformanceOptions,
} from "./plugins/conformance/spore_exchange.ts";
export type { ConformanceFixture, ConformanceOptions } from "./plugins/conformance/suite.ts";
export {
  transportConformance,
  type TransportConformanceOptions,
} from "./plugins/conformance/transport.ts";

/** How long the Raft group may take to form, in ms, unless `linkTimeoutMs` is longer. */
const formationMs = 10_000;

/** Overrides of a test node's configuration. */
export type TestNodeOptions = Pick<
  NodeOptions,
  "defaults" | "node" | "plugins" | "profiles" | "log"
>;

/** Options of {@linkcode createTestCluster}. */
export interface TestClusterOptions {
  /**
   * The path of a project's `deno.json`. Every node gets its plugins and their settings, except
   * those that name ports, keys, folders or other servers. `node` overrides them.
   */
  readonly config?: string;
  /** Returns the configuration overrides for each node; `index` starts at 0. */
  readonly node?: (index: number) => TestNodeOptions;
  /** How long nodes may take to link, in milliseconds. Default 10,000. */
  readonly linkTimeoutMs?: number;
}

const clusterRules: OptionRules<TestClusterOptions> = nullable<TestClusterOptions>({
  config: option.string,
  node: option.function,
  linkTimeoutMs: option.number,
});

/**
 * A full mesh of real nodes over the memory transport. Each node's databases, such as its
 * guaranteed messages, are kept in memory by node id for the lifetime of the cluster. They are kept
 * on disk if `node.stateDir` or `plugins.databases` is set.
 */
export interface TestCluster extends AsyncDisposable {
  /** The running nodes, in start order. */
  readonly nodes: readonly Node[];
  /**
   * Starts another node. Resolves when it is linked and has joined the Raft group, if the group has
   * room for it.
   * @throws as {@linkcode linked}.
   */
  add(options?: TestNodeOptions): Promise<Node>;
  /** Makes a node leave the cluster and stop. @throws `not_found` if it is not in this cluster. */
  remove(node: Node): Promise<void>;
  /**
   * Resolves when all nodes that can link have done so. @throws `timeout`, naming missing links.
   */
  linked(): Promise<void>;
}

/**
 * Starts `size` full nodes (sclerotia) named `node-1`, `node-2` and so on. Resolves when all are
 * linked to each other and the Raft group has all its voters. Dispose of the cluster to stop them.
 * @throws `invalid_argument` unless `size` is an integer from 1 to 100; `timeout` if the nodes do
 * not link; as `createNode` for invalid options. Nothing is left running after a failure.
 */
export async function createTestCluster(
  size: number,
  options: TestClusterOptions = {},
): Promise<TestCluster> {
  if (!Number.isInteger(size) || size < 1 || size > 100) {
    throw new MycnetError("invalid_argument", `size: ${size} is not a whole number from 1 to 100`);
  }
  validateOptions("createTestCluster", options, clusterRules);
  const nodes = Array.from({ length: size }, (_, index) => options.node?.(index) ?? {});
  const project = options.config ? await readTestProject(resolve(options.config)) : undefined;
  const hasFounder = nodes.some((it) => raftConfigOf(it)?.bootstrap === true);
  const cluster = new MemoryCluster(options.linkTimeoutMs ?? 10_000, hasFounder, project);
  try {
    for (const node of nodes) await cluster.start(node);
    await cluster.ready();
  } catch (error) {
    await cluster[Symbol.asyncDispose]();
    throw error;
  }
  return cluster;
}

/** The settings of the public gateway that {@linkcode asClient} stands in for. */
export interface TestClientOptions {
  /** Refuses requests for a name that has no `authorize` function. Default true. */
  readonly requireAuthorize?: boolean;
  /** The time within which a refused stream ends, or false for never. Default `"30s"`. */
  readonly recheckInterval?: number | string | false;
}

/** The clients of `@mycnet/client` for one user. They try each call once. */
export interface TestClient {
  /** Returns the client of a service. */
  client<D extends ServiceDefinition>(definition: D): browser.Client<D>;
  /** Returns the client of a session. */
  session<D extends SessionDefinition>(definition: D, key: string): browser.SessionClient<D>;
  /** Returns the client of a run, which starts the definition's version. */
  workflow<D extends WorkflowDefinition>(definition: D, id: string): browser.RunClient<D>;
  /** Returns the client of a queue. */
  queue<D extends QueueDefinition>(definition: D): browser.QueueClient<D>;
  /** Returns the client of a served topic. @param name of its service, if `serveTopic` has set one. */
  topic<D extends TopicDefinition>(definition: D, name?: string): browser.TopicClient<D>;
}

/**
 * Calls as a client of a public gateway on that node, so that `authorize` applies. It needs no
 * gateway, port or credentials.
 * @throws `invalid_argument` for a client without a name, or an invalid option.
 */
export function asClient(
  node: Node,
  client: Pick<GatewayClient, "name" | "claims">,
  options: TestClientOptions = {},
): TestClient {
  if (typeof client?.name !== "string") {
    throw invalidOption("asClient", 'the client needs a name, as in { name: "jwt:ada" }');
  }
  validateStrictly("asClient", options, {
    requireAuthorize: option.boolean,
    recheckInterval: option.delegated,
  });
  const config = gatewayConfig.safeParse(options);
  if (!config.success) throw invalidOption("asClient", formatIssues(config.error.issues));
  const fetch = inProcessGateway(
    createHost(),
    () => node.get(services),
    config.data,
    client,
    node.closed,
  );
  const common = { fetch, attempts: 1 };
  const urlOf = (name: string): string => `http://localhost/services/${name}`;
  return {
    client: (it) => browser.client<typeof it>(urlOf(it.name), common),
    session: (it, key) => browser.sessions<typeof it>(urlOf(it.name), common)(key),
    workflow: (it, id) =>
      browser.workflows<typeof it>(urlOf(it.name), { ...common, version: it.workflow.version })(id),
    queue: (it) => browser.queue<typeof it>(urlOf(it.name), common),
    topic: (it, name = servedName(it)) => browser.topic<typeof it>(urlOf(name), common),
  };
}

/**
 * Replays the unfinished runs of a backup against new code, and yields those that would block, fail
 * or run a new step. It runs no step and needs no cluster.
 * @param code all versions that will be hosted. The runs of other workflows are left out.
 * @throws `invalid_argument`; `not_found`; `corrupted`; `format_too_new`; `state_key_missing`.
 */
export function checkWorkflows(
  backup: BackupSource,
  code: readonly WorkflowCode[],
): AsyncIterableIterator<WorkflowFinding> {
  return checkRuns(createHost(), backup, code);
}

/**
 * Tries new session definitions and their `migrate` on the states of a backup. It yields the states
 * that fail, the fields that are lost, and the values that would not be unique. It needs no cluster.
 * @param code the types to check. The sessions of other types are left out.
 * @throws `invalid_argument`; `not_found`; `corrupted`; `format_too_new`; `state_key_missing`.
 */
export function checkSessions(
  backup: BackupSource,
  code: readonly SessionCode[],
): AsyncIterableIterator<SessionFinding> {
  return checkStates(createHost(), backup, code);
}

/**
 * Checks that a WebAssembly engine can be replicated. It makes the calls on one instance, then again
 * with a failover to a new instance after every call, and compares the results.
 * @throws `conflict`, naming the first call that differs; the error of `open`; `invalid_argument`.
 */
export async function checkFailover<Call>(check: FailoverCheck<Call>): Promise<void> {
  await using cluster = await createTestCluster(2, {
    node: () => ({ plugins: { replication: { maxRegionBytes: Number.MAX_SAFE_INTEGER } } }),
  });
  await compareFailovers(cluster.nodes, check);
}

/** A node's Raft settings; undefined if it switches Raft off or loads a plugin by that id. */
function raftConfigOf({ plugins }: TestNodeOptions): Record<string, unknown> | undefined {
  const raft = plugins?.raft ?? true;
  if (raft === true) return {};
  return isRecord(raft) && !("use" in raft) ? raft : undefined;
}

class MemoryCluster implements TestCluster {
  static {
    bindMethods(this);
  }

  readonly nodes: Node[] = [];
  readonly #network = new MemoryNetwork();
  readonly #databases = new Map<string, SimDatabases>();
  readonly #linkTimeoutMs: number;
  readonly #participants = new WeakMap<Node, RaftParticipant>();
  readonly #project: TestProject | undefined;
  #started = 0;
  /** Some node bootstraps the Raft group, or has done so. */
  #hasFounder: boolean;
  /** Serializes starts, because a node's seeds are the nodes that run when it starts. */
  #lastStart: Promise<unknown> = Promise.resolve();

  constructor(linkTimeoutMs: number, hasFounder: boolean, project: TestProject | undefined) {
    this.#project = project;
    this.#hasFounder = hasFounder;
    this.#linkTimeoutMs = linkTimeoutMs;
  }

  start(given: TestNodeOptions): Promise<Node> {
    const project = this.#project;
    const options = project ? { ...given, ...mergeConfig(project.config, given) } : given;
    const started = this.#lastStart.then(() => this.#start(options));
    this.#lastStart = started.catch(() => {});
    return started;
  }

  async #start(options: TestNodeOptions): Promise<Node> {
    const seeds = this.nodes.flatMap((it) => it.addresses);
    const id = options.node?.id ?? `node-${this.#started + 1}`;
    const onDisk = options.node?.stateDir !== undefined;
    const hasDatabases = onDisk || options.plugins?.databases !== undefined;
    const withDatabases = this.#withDatabases(id);
    this.#started++;
    const raft = raftConfigOf(options);
    const isFull = (options.node?.type ?? "sclerotia") === "sclerotia";
    const bootstrap = raft !== undefined && (raft?.bootstrap ?? (isFull && !this.#hasFounder));
    const presets = {
      "identity": { insecure: true, folder: onDisk },
      "memory": { network: this.#network },
      "static": { seeds },
      "file": { inMemory: !onDisk },
      "tls": false,
      "admin": false,
      "http-gateway": false,
    };
    const node = await createNodeWith(catalog, {
      ...options,
      config: false,
      cwd: this.#project?.folder,
      adapt: (entries) => hasDatabases ? entries : withDatabases(entries),
      node: {
        id,
        cluster: "test",
        type: "sclerotia",
        stateDir: "unused-by-tests",
        ...options.node,
      },
      plugins: {
        ...overPresets(catalog.builtIns, presets, options.plugins),
        ...raft && { raft: { ...raft, bootstrap } },
      },
    });
    this.#hasFounder ||= bootstrap === true;
    node.with(raftParticipants, (participant) => {
      this.#participants.set(node, participant);
      return { [Symbol.dispose]: () => void this.#participants.delete(node) };
    });
    // Nodes that do not listen cannot be dialled, so they dial the new one. `linked` reports failures.
    for (const client of this.nodes.filter((it) => it.addresses.length === 0)) {
      if (node.addresses.length > 0) await client.cluster.join(node.addresses).catch(() => {});
    }
    this.nodes.push(node);
    return node;
  }

  /** Returns an adapter that gives a node in-memory databases, which survive its restarts. */
  #withDatabases(id: string): (entries: Entry[]) => Entry[] {
    let kept = this.#databases.get(id);
    if (kept === undefined) this.#databases.set(id, kept = new SimDatabases());
    let plugin: Entry["plugin"] | undefined; // A new plugin at each reload would restart the links.
    return (entries) =>
      entries.map((entry) =>
        entry.id === "databases"
          ? { ...entry, plugin: plugin ??= simulatedDatabases(kept, entry.plugin) }
          : entry
      );
  }

  async add(options: TestNodeOptions = {}): Promise<Node> {
    const node = await this.start(options);
    await this.ready();
    return node;
  }

  /** Waits for links and voters. A test may obstruct Raft on purpose, so that is only a warning. */
  async ready(): Promise<void> {
    await this.linked();
    const host = createHost();
    const timeoutMs = Math.max(formationMs, this.#linkTimeoutMs);
    const running = () => this.nodes.flatMap((it) => this.#participants.get(it) ?? []);
    if (await formGroup(host, running, timeoutMs)) return;
    host.log.warn("The Raft group of the test cluster is incomplete", {
      timeoutMs,
      remedy: 'Allow the full nodes to call "mycnet.coordination", or set `raft: false`.',
    });
  }

  async remove(node: Node): Promise<void> {
    const index = this.nodes.indexOf(node);
    if (index < 0) throw new MycnetError("not_found", "That node is not in this cluster");
    this.nodes.splice(index, 1);
    await node.cluster.leave("leaving", { force: true });
  }

  async linked(): Promise<void> {
    const late = new AbortController();
    using _timer = createHost().after(this.#linkTimeoutMs, () => late.abort());
    await Promise.all(this.nodes.map((node) => this.#linkedToAll(node, late.signal)));
  }

  /** Subscribes to events before it checks the links, so that none is missed. */
  async #linkedToAll(node: Node, late: AbortSignal): Promise<void> {
    const events = node.events({ capacity: 1, signal: late });
    try {
      while (true) {
        const missing = this.#unlinked(node);
        if (missing.length === 0) return;
        if (!(await events.next()).done) continue;
        if (!late.aborted) {
          throw new MycnetError("closed", `${node.id} stopped before it was linked`);
        }
        const why = node.health().reasons.map((it) => `; ${it}`).join("");
        throw new MycnetError("timeout", `${node.id} is not linked to ${missing.join(", ")}${why}`);
      }
    } finally {
      await events.return?.();
    }
  }

  /** Returns the ids of the nodes that a node is not linked to, although one of the two listens. */
  #unlinked(node: Node): string[] {
    if (!this.nodes.includes(node)) return [];
    const linked = new Set(
      node.members().filter(({ links }) => links.some(({ state }) => state === "up"))
        .map(({ id }) => id),
    );
    const could = (other: Node) =>
      other !== node && (other.addresses.length > 0 || node.addresses.length > 0);
    return this.nodes.filter(could).map(({ id }) => id).filter((id) => !linked.has(id));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const nodes = this.nodes.splice(0);
    for (const node of nodes) this.#participants.get(node)?.skipHandover();
    const results = await Promise.allSettled(nodes.map((it) => it.stop()));
    for (const databases of this.#databases.values()) databases[Symbol.dispose]();
    const errors = results.flatMap((it) => it.status === "rejected" ? [it.reason] : []);
    if (errors.length > 0) {
      throw new AggregateError(errors, "Nodes of the test cluster failed to stop");
    }
  }
}
