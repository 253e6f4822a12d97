/**
 * `Node`: the program's interface to a running node.
 *
 * Its methods delegate to the current plugins, so they keep working across reloads. This file
 * declares and documents them. Those that take several steps are implemented in `methods/`, and
 * lifecycle.ts drains and stops the node.
 */
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  admin,
  type AnySchema,
  type AnyTable,
  bindAndCacheMethods,
  bindSession,
  type BootReport,
  type Bulk,
  bulk,
  type Candidacy,
  type Capability,
  type ChangeHandler,
  type Client,
  clientMembership,
  type ClientOptions,
  codeOf,
  type CronContext,
  type CronJob,
  type CronOptions,
  type DrainOptions,
  type ErrorSchemas,
  type FollowOptions,
  type GivenHandlers,
  type HandlerLog,
  handlerLog,
  type Handlers,
  type Host,
  type HostedRegion,
  type HostRegionOptions,
  type HostSessionOptions,
  identity,
  inCleanContext,
  isWorkflow,
  type JobHandler,
  type JobInput,
  type JobResult,
  type Kernel,
  type KeyedClient,
  type Leadership,
  type LoadRegionOptions,
  type Lock,
  type LockOptions,
  type Membership,
  membership,
  memberState,
  memberStates,
  type MethodName,
  type Methods,
  type Middleware,
  MycnetError,
  nodeControl,
  type NodeHealth,
  noteUse,
  option,
  parseDuration,
  type Participant,
  type PeerInfo,
  peers,
  type PluginReason,
  type Presence,
  type PrimaryRegion,
  publicGateway,
  type QueueClient,
  type QueueDefinition,
  type ReaderOptions,
  type Region,
  type RegionCallback,
  type RegionOptions,
  type ReloadOptions,
  replication,
  type RunClient,
  type RunCollection,
  type RunningPlugin,
  type SavedRegion,
  type SaveRegionOptions,
  type Schema,
  type SchemaInput,
  type SchemaOutput,
  type ServeOptions,
  type ServeTopicOptions,
  type ServiceDefinition,
  type ServiceRecord,
  type Services,
  services,
  type Serving,
  type SessionClient,
  type SessionDefinition,
  type SessionHandlerName,
  type SessionHandlers,
  type SessionsOf,
  settings,
  type SharedStore,
  type SharedStores,
  sharedStores,
  type StoreOptions,
  type TableHandlers,
  type TableOf,
  type TopicContext,
  type TopicDefinition,
  type TopicParams,
  type TopicSubscribeOptions,
  type TransactionBodyContext,
  type TransactionOptions,
  transactions,
  validateOptions,
  type WithAuthorize,
  type WithHandlers,
  type WorkflowBody,
  type WorkflowDefinition,
  type WorkOptions,
} from "../mod.ts";
import { checkArgument, checkToken } from "./arguments.ts";
import type { PluginCatalog } from "./catalog.ts";
import type { MycnetConfig } from "./config/options.ts";
import { type NodeEvent, NodeEvents } from "./events.ts";
import { NodeMessages } from "./messages/node_messages.ts";
import type { ChosenPlugins } from "./chosen_plugins.ts";
import { type MethodContext, requirePlugin } from "./methods/context.ts";
import { TopicMethods } from "./methods/topics.ts";
import * as rules from "./option_rules.ts";
import { type Attach, Joiner, type Program, programMembership } from "./program.ts";
import { type ClusterControl, clusterControl } from "./cluster_control.ts";
import type { NodeReloads } from "./reload_pause.ts";
import { NodeLifecycle } from "./lifecycle.ts";
import {
  acquireLock,
  openPresence,
  scheduleCronJob,
  standForElection,
  storeOwner,
} from "./methods/coordination.ts";
import { queueClient, startWorker } from "./methods/queues.ts";
import { hostRegion } from "./methods/regions.ts";
import { serveService, serviceClient } from "./methods/services.ts";
import {
  followSessions,
  hostSessionType,
  sessionCollection,
  sessionTypeClient,
  tableClient,
} from "./methods/sessions.ts";
import { hostWorkflow, runClient, runCollection } from "./methods/workflows.ts";

/** Byte streams to and from other nodes; see {@linkcode Bulk}. */
export interface BulkControl {
  /** Sends a byte stream to a node. See {@linkcode Bulk.send}. */
  send(...args: Parameters<Bulk["send"]>): ReturnType<Bulk["send"]>;
  /** Registers a transfer handler that survives reloads. See {@linkcode Bulk.handle}. */
  handle(...args: Parameters<Bulk["handle"]>): AsyncDisposable;
}

/** The dependencies of a {@linkcode Node}, supplied by `createNode`. */
export interface NodeDependencies {
  readonly catalog: PluginCatalog;
  readonly kernel: Kernel;
  readonly host: Host;
  readonly program: Program;
  readonly joiner: Joiner;
  readonly reloads: NodeReloads;
  /** @internal */
  readonly chosen: ChosenPlugins;
  readonly reconfigure: (config: MycnetConfig, options: ReloadOptions) => Promise<BootReport>;
  /** Whether a supervisor restarts this process, unless the settings say so themselves. */
  readonly supervised: boolean;
  /** Disposed of when the node stops, before its plugins. */
  readonly owned: AsyncDisposable;
}

/**
 * A running node. Stop it with `await using`, or {@linkcode Node.stop}.
 *
 * It inherits `send`, `request`, `broadcast`, `handle` and its other messaging methods from
 * {@linkcode NodeMessages}.
 */
export class Node extends NodeMessages implements AsyncDisposable {
  static {
    bindAndCacheMethods(this);
  }

  readonly #context: MethodContext;
  readonly #lifecycle: NodeLifecycle;
  readonly #kernel: Kernel;
  readonly #host: Host;
  readonly #program: Program;
  readonly #events: NodeEvents;
  readonly #reconfigure: NodeDependencies["reconfigure"];
  readonly #membership: Membership;
  readonly #topics: TopicMethods;
  readonly #sessionClients = new WeakMap<SessionDefinition, KeyedClient>();
  readonly #tables = new WeakMap<AnyTable, unknown>();
  #self: NodeDescription | undefined;
  /** Kept, because a store may be opened after a stop. Its operations then fail. */
  #stores: SharedStores | undefined;
  readonly #supervised: boolean;

  /** Cluster membership operations: join, leave, remove nodes and restart them. */
  readonly cluster: ClusterControl;

  /** Byte streams for files, snapshots and other data too large for a message. */
  readonly bulk: BulkControl = {
    send: async (...args) => {
      validateOptions("node.bulk.send", args[3], rules.bulk);
      if (this.#program.running === undefined) await this.#program.reloaded({});
      requirePlugin(this.#context, "node.bulk.send", bulk, "bulk");
      return await this.#program.layers.bulk!.send(...args);
    },
    handle: (...args) => {
      requirePlugin(this.#context, "node.bulk.handle", bulk, "bulk");
      return this.#program.with(bulk, (it) => it.handle(...args));
    },
  };

  /** Internal. Use `createNode`. */
  constructor(parts: NodeDependencies) {
    super(parts.program, parts.host);
    this.#kernel = parts.kernel;
    this.#host = parts.host;
    this.#program = parts.program;
    this.#reconfigure = parts.reconfigure;
    this.#supervised = parts.supervised;
    const states = () => parts.kernel.live(memberStates);
    this.#events = new NodeEvents(parts.host, (id) => memberState(states(), id));
    const { catalog, host, kernel, program, owned, chosen } = parts;
    const endStreams = () => {
      this.endMessages();
      this.#events[Symbol.dispose]();
    };
    const { reloads } = parts;
    const lifecycle = new NodeLifecycle({ host, kernel, program, reloads, owned, endStreams });
    this.#lifecycle = lifecycle;
    const isDraining = () => lifecycle.isWindingDown;
    this.#context = { catalog, host, kernel, program, lifecycle, chosen, node: this, isDraining };
    this.#topics = new TopicMethods(this.#context);
    this.cluster = clusterControl(
      this,
      parts.joiner,
      (reason, force) => force ? lifecycle.leave(reason) : lifecycle.leaveSafely(reason),
    );
    this.#membership = programMembership(parts.program, () => this.get(membership));
  }

  /** The description that this node advertises. After a stop, the last one it advertised. */
  get self(): NodeDescription {
    try {
      this.#self = this.get(identity).self;
    } catch (error) {
      if (this.#self === undefined) throw error;
    }
    return this.#self;
  }

  /** The node id. */
  get id(): string {
    return this.self.id;
  }

  /** The node's log, which `mycnet logs` shows. A handler's own `log` also names its work. */
  get log(): HandlerLog["log"] {
    return handlerLog(this.#host.log, {});
  }

  /** The addresses that the node listens on, as `scheme://host:port`. */
  get addresses(): readonly string[] {
    const [known] = this.#kernel.live(peers);
    return known?.addresses ?? [];
  }

  /** The admin endpoint's URL, `http://127.0.0.1:port`, or undefined if it is disabled. */
  get adminAddress(): string | undefined {
    const [endpoint] = this.#kernel.live(admin);
    return endpoint?.address;
  }

  /** The public gateway's URL, such as `http://127.0.0.1:8080`, or undefined without one. */
  get gatewayAddress(): string | undefined {
    const [gateway] = this.#kernel.live(publicGateway);
    return gateway?.isUnused ? undefined : gateway?.address;
  }

  /** The advertised gossip address, `host:port`, or undefined if the node does not gossip. */
  get gossipAddress(): string | undefined {
    return this.membership?.member(this.id)?.address;
  }

  /**
   * The gossip API: members, user events, queries and keys. Handlers registered on it survive
   * reloads until disposed. Undefined without a membership plugin.
   */
  get membership(): Membership | undefined {
    if (this.#kernel.live(membership).size > 0) return this.#membership;
    // A client runs no gossip plugin, but programs share their code with nodes that do.
    return this.#context.chosen.isDefault(membership.id) && this.#self?.type === "hyphae"
      ? clientMembership
      : undefined;
  }

  /** True from the end of boot until draining, except while a reload restarts plugins in use. */
  get ready(): boolean {
    return this.#lifecycle.started && !this.#lifecycle.isWindingDown && !this.#program.reloading;
  }

  /** True while the node accepts no new work but its plugins are still running. */
  get draining(): boolean {
    return this.#lifecycle.started && this.#lifecycle.isWindingDown;
  }

  /** True once the node has been told to leave the cluster, rather than just stop. */
  get leaving(): boolean {
    return this.#lifecycle.leaving;
  }

  /** Whether a supervisor restarts this process when it exits with code 75. */
  get supervised(): boolean {
    return this.get(settings).supervised ?? this.#supervised;
  }

  /** True once a restart was requested. Exit with code 75 after {@linkcode closed} resolves. */
  get restarting(): boolean {
    return this.#lifecycle.restarting;
  }

  /** Resolves when the node has stopped, for any reason. */
  get closed(): Promise<void> {
    return this.#lifecycle.closed;
  }

  /**
   * Returns the current provider of a capability. A reload may replace it, so call this each time
   * you need it, or use {@linkcode Node.with}.
   *
   * @example
   * ```ts
   * import { createNode } from "@mycnet/runtime";
   * import { services } from "@mycnet/runtime/plugin";
   *
   * await using node = await createNode();
   * console.log(node.get(services).list());
   * ```
   * @param capability the token, from `@mycnet/runtime/plugin` or from the plugin's own module.
   * @throws `closed` if the node is not running, `plugin_missing` if no plugin provides it,
   * `plugin_ambiguous` if several do.
   */
  get<T>(capability: Capability<T>): T {
    checkToken("get", capability);
    noteUse(capability.id);
    try {
      return this.#kernel.get(capability);
    } catch (error) {
      void this.#program.layers; // Throws `closed` if the node is not running.
      // Some plugins stop before the program's layers.
      const { stopStarted, started } = this.#lifecycle;
      if (stopStarted && !started) throw new MycnetError("closed", "The node is stopping");
      const isUndeclared = codeOf(error) === "plugin_missing" &&
        this.#kernel.missing().length === 0;
      throw isUndeclared ? this.#context.chosen.missingCapability(capability.id) : error;
    }
  }

  /**
   * Attaches to every current and future provider of a capability, across reloads, until disposed.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   * import { services } from "@mycnet/runtime/plugin";
   *
   * function logCalls(node: Node) {
   *   return node.with(services, (provider) =>
   *     provider.use((call, next) => {
   *       console.log(`${call.service}/${call.method}`);
   *       return next();
   *     }));
   * }
   * ```
   * @param attach runs once for each provider. Its result is disposed of, and awaited, before that
   * provider stops.
   * @throws the error of `attach` for a current provider (later errors are logged); `closed` if the
   * node is not running.
   */
  with<T>(capability: Capability<T>, attach: Attach<T>): AsyncDisposable {
    checkToken("with", capability);
    return this.#program.with(capability, attach);
  }

  /**
   * Serves a service until disposed. Other nodes call it only if their policy allows this node to
   * serve it. By default hyphae (client nodes) may not, which the log and health report show.
   *
   * @example
   * ```ts
   * import { defineService, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const greeter = defineService("greeter", {
   *   version: 1,
   *   methods: { hello: { input: z.string(), output: z.string() } },
   * });
   *
   * function app(node: Node) {
   *   node.serve(greeter, { hello: (name) => `Hello, ${name}` });
   * }
   * ```
   * @param options includes `allow`, the permitted callers. Default: every node.
   * @throws `duplicate_handler` if this node already serves a service of that name.
   */
  serve<M extends Methods, E extends ErrorSchemas, Given extends PropertyKey = PropertyKey>(
    definition: WithHandlers<ServiceDefinition<M, E>, Exclude<MethodName<M>, Given>>,
    handlers: NoInfer<Handlers<ServiceDefinition<M, E>>> | GivenHandlers<Given>,
    options: NoInfer<WithAuthorize<ServeOptions, ServiceDefinition<M, E>>> = {},
  ): Serving {
    return serveService(
      this.#context,
      definition as ServiceDefinition<M, E>,
      handlers as never,
      options as ServeOptions,
    );
  }

  /**
   * Creates a typed client for a service: a plain object with one function per method.
   *
   * @example
   * ```ts
   * import { defineService, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const greeter = defineService("greeter", {
   *   version: 1,
   *   methods: { hello: { input: z.string(), output: z.string() } },
   * });
   *
   * async function greet(node: Node) {
   *   const client = node.client(greeter, { timeout: "2s" });
   *   console.log(await client.hello("Ada"));
   * }
   * ```
   */
  client<M extends Methods, E extends ErrorSchemas>(
    definition: ServiceDefinition<M, E>,
    options?: ClientOptions,
  ): Client<ServiceDefinition<M, E>> {
    return serviceClient(this.#context, definition, options);
  }

  /** Hosts a table that has no methods of its own. See the other form for options and `migrate`. */
  host<D extends AnyTable>(
    definition: WithHandlers<D, SessionHandlerName<D>>,
  ): Serving;
  /**
   * Hosts a session type, or one version of a workflow, until disposed. The hosts share its keys or
   * runs, and replicate their state. Disposal moves this node's share to the other hosts.
   *
   * @example A session type
   * ```ts
   * import { defineSession, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const account = defineSession("account", {
   *   version: 1,
   *   state: z.object({ balance: z.int() }),
   *   methods: { add: { input: z.int(), output: z.int() } },
   * });
   *
   * function app(node: Node) {
   *   node.host(account, {
   *     create: () => ({ balance: 0 }),
   *     add: (amount, { state }) => state.balance += amount,
   *   });
   * }
   * ```
   * @example A workflow
   * ```ts
   * import { defineWorkflow, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const signup = defineWorkflow("signup", {
   *   version: 1,
   *   input: z.email(),
   *   output: z.boolean(),
   *   signals: { confirm: z.boolean() },
   * });
   *
   * function app(node: Node) {
   *   node.host(signup, async (email, run) => {
   *     await run.step("invite", () => console.log(`inviting ${email}`));
   *     return await run.signal("confirm", { timeout: "3d" }) === true;
   *   });
   * }
   * ```
   * @param handlers a session type's handlers, or a workflow's body.
   * @param options includes `allow`, the permitted callers. Default: every node.
   * @throws `duplicate_handler` if this node already serves that name; `invalid_argument` if a
   * handler is missing; `plugin_missing` without the sessions plugin.
   */
  host<D extends SessionDefinition | WorkflowDefinition, Given extends PropertyKey = PropertyKey>(
    definition: WithHandlers<D, Exclude<SessionHandlerName<D>, Given>>,
    // With overloads, the literal types that handlers return would widen.
    handlers:
      | NoInfer<
        | SessionHandlers<D>
        | TableHandlers<D>
        | WorkflowBody<D>
      >
      | GivenHandlers<Given>,
    options?: NoInfer<WithAuthorize<HostSessionOptions, D>>,
  ): Serving;
  /**
   * Hosts a table, a session type or one version of a workflow, until disposed.
   *
   * @example
   * ```ts
   * import { defineTable, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const notes = defineTable("note", { state: z.object({ text: z.string() }) });
   *
   * function app(node: Node) {
   *   node.host(notes);
   * }
   * ```
   */
  host(
    definition: SessionDefinition | WorkflowDefinition,
    handlers?: unknown,
    options: object = {},
  ): Serving {
    const context = this.#context;
    const untyped = options as HostSessionOptions;
    if (isWorkflow(definition)) return hostWorkflow(context, definition, handlers, untyped);
    return hostSessionType(context, definition, handlers, untyped);
  }

  /**
   * Returns the client of one session: a plain object with one function per method. Its calls go to
   * the key's owner, and are retried across a failover until their deadline.
   *
   * @example
   * ```ts
   * import { defineSession, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const account = defineSession("account", {
   *   version: 1,
   *   state: z.object({ balance: z.int() }),
   *   methods: { add: { input: z.int(), output: z.int() } },
   * });
   *
   * async function deposit(node: Node) {
   *   const balance = await node.session(account, "ada").add(10);
   *   console.log(`Ada has ${balance}`);
   * }
   * ```
   * @param key 1 to 256 bytes of UTF-8.
   * @throws `invalid_argument` for an invalid key; `plugin_missing` without the replication log.
   */
  session<D extends SessionDefinition>(definition: D, key: string): SessionClient<D> {
    let client = this.#sessionClients.get(definition);
    if (client === undefined) {
      client = sessionTypeClient(this.#context, definition);
      this.#sessionClients.set(definition, client);
    }
    return bindSession(client, { key }) as SessionClient<D>;
  }

  /**
   * Returns the client of a table, to read and write its records, list them or query its indexes.
   *
   * @example
   * ```ts
   * import { defineTable, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const notes = defineTable("note", { state: z.object({ text: z.string(), views: z.int() }) });
   *
   * async function app(node: Node) {
   *   node.host(notes);
   *   await node.table(notes).insert("first", { text: "Hello", views: 0 });
   *   await node.table(notes).update("first", (it) => ({ views: it.views + 1 }));
   * }
   * ```
   * @throws `plugin_missing` without the sessions plugin.
   */
  table<D extends AnyTable>(definition: D): TableOf<D> {
    let client = this.#tables.get(definition);
    if (client === undefined) {
      client = tableClient(this.#context, definition, (...args) => this.transaction(...args));
      this.#tables.set(definition, client);
    }
    return client as TableOf<D>;
  }

  /**
   * Returns all sessions of a type, to list or count them, or to query their indexes.
   *
   * @example
   * ```ts
   * import { defineSession, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const ticket = defineSession("ticket", {
   *   version: 1,
   *   state: z.object({ owner: z.string(), openedAt: z.date() }),
   *   indexes: { byOwner: { on: ["owner"], orderBy: "openedAt" } },
   *   methods: { close: { input: z.void(), output: z.void() } },
   * });
   *
   * async function newestTickets(node: Node, owner: string) {
   *   const query = node.sessions(ticket).index("byOwner", { owner });
   *   return (await query.page({ order: "desc", limit: 20 })).items;
   * }
   * ```
   * @throws `plugin_missing` without the sessions plugin.
   */
  sessions<D extends SessionDefinition>(definition: D): SessionsOf<D> {
    return sessionCollection(this.#context, definition);
  }

  /**
   * Delivers the existing sessions of a type, and then each change, until disposed. Delivery is at
   * least once, and in order for each key. Of all nodes that use the same name, one runs the handler.
   *
   * @example
   * ```ts
   * import type { Node, SessionDefinition } from "@mycnet/runtime";
   *
   * function logChanges(node: Node, ticket: SessionDefinition) {
   *   return node.follow(ticket, "log", (changes) => {
   *     for (const { key, state } of changes) console.log(key, state ?? "deleted");
   *   });
   * }
   * ```
   * @throws `invalid_argument` unless the type is defined with `history`.
   */
  follow<D extends SessionDefinition>(
    definition: D,
    name: string,
    handler: ChangeHandler<SchemaOutput<D["session"]["state"]>>,
    options: FollowOptions = {},
  ): AsyncDisposable {
    return followSessions(this.#context, definition, name, handler, options);
  }

  /**
   * Publishes a value to the matching subscriptions on all nodes, this one included. Each gets it at
   * most once, in this node's order for the topic. Resolves when the value is queued, after a pause
   * if the queue for a healthy node is full. It never waits for a handler.
   *
   * @example
   * ```ts
   * import { defineTopic, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const reading = defineTopic("reading.{site}.{device}", z.object({ celsius: z.number() }));
   *
   * async function report(node: Node, celsius: number) {
   *   await node.publish(reading, { site: "ams", device: "d7" }, { celsius });
   * }
   * ```
   * @throws `invalid_argument`, naming the parameter or field; `too_large` above 1 MiB.
   */
  publish<Name extends string, S extends AnySchema>(
    definition: TopicDefinition<Name, S>,
    params: NoInfer<TopicParams<Name>>,
    value: NoInfer<SchemaInput<S>>,
  ): Promise<void> {
    return this.#topics.publish(definition, params, value);
  }

  /**
   * Subscribes to a topic until disposed. Resolves when the reachable publishers know of it.
   *
   * @example
   * ```ts
   * import { defineTopic, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const reading = defineTopic("reading.{site}.{device}", z.object({ celsius: z.number() }));
   *
   * async function app(node: Node) {
   *   await node.subscribe(reading, { site: "ams" }, ({ celsius }, { params }) => {
   *     console.log(params.device, celsius);
   *   });
   * }
   * ```
   * @param params the texts to match exactly. A parameter that is left out matches anything.
   * @param handler gets one value at a time. If it returns a promise, the next value waits.
   * @throws `invalid_argument`; `overloaded` above 50,000 subscriptions on this node.
   */
  subscribe<Name extends string, S extends AnySchema>(
    definition: TopicDefinition<Name, S>,
    params: NoInfer<Partial<TopicParams<Name>>>,
    handler: NoInfer<(value: SchemaOutput<S>, context: TopicContext<Name>) => unknown>,
    options?: TopicSubscribeOptions,
  ): Promise<AsyncDisposable> {
    return this.#topics.subscribe(definition, params, handler as never, options);
  }

  /**
   * Serves a topic to the clients of gateways until disposed, as a service with one endless stream.
   *
   * @example
   * ```ts
   * import { defineTopic, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const reading = defineTopic("reading.{site}.{device}", z.object({ celsius: z.number() }));
   *
   * function app(node: Node) {
   *   node.serveTopic(reading, {
   *     wildcards: ["device"],
   *     authorize: ({ client, params }) => params.site === client.claims.site,
   *   });
   * }
   * ```
   * @throws `invalid_argument`; `duplicate_handler` if this node already serves that name.
   */
  serveTopic<Name extends string, Wildcard extends string = never>(
    definition: TopicDefinition<Name>,
    options: ServeTopicOptions<NoInfer<Name>, Wildcard>,
  ): Serving {
    return this.#topics.serve(definition, options as never);
  }

  /**
   * Returns the client of a job queue: a plain object that adds and manages its jobs.
   *
   * @example
   * ```ts
   * import { defineQueue, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const emails = defineQueue("emails", { version: 1, input: z.email() });
   *
   * async function remind(node: Node, address: string) {
   *   const { id } = await node.queue(emails).add(address, { delay: "1h" });
   *   console.log(`added job ${id}`);
   * }
   * ```
   * @throws `plugin_missing` without a coordination plugin.
   */
  queue<D extends QueueDefinition>(definition: D): QueueClient<JobInput<D>, JobResult<D>> {
    return queueClient(this.#context, definition);
  }

  /**
   * Runs a queue's jobs on this node until disposed. A job runs at least once, so its effects can
   * repeat. Disposal and a drain let running jobs finish, or hand them back.
   *
   * @example
   * ```ts
   * import { defineQueue, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const emails = defineQueue("emails", { version: 1, input: z.email() });
   *
   * function app(node: Node) {
   *   node.work(emails, async (address, { signal }) => {
   *     const url = "https://mail.example/send";
   *     const { ok } = await fetch(url, { method: "POST", body: address, signal });
   *     if (!ok) throw new Error("not sent"); // The job is retried.
   *   }, { concurrency: 20 });
   * }
   * ```
   * @throws `invalid_argument`; `plugin_missing` without a coordination plugin.
   */
  work<D extends QueueDefinition>(
    definition: D,
    handler: NoInfer<JobHandler<D>>,
    options?: NoInfer<WithAuthorize<WorkOptions, D>>,
  ): Serving {
    return startWorker(this.#context, definition, handler, options as WorkOptions | undefined);
  }

  /**
   * Returns the client of one run of a workflow: a plain object that starts, signals and awaits it.
   *
   * @example
   * ```ts
   * import { defineWorkflow, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const signup = defineWorkflow("signup", {
   *   version: 1,
   *   input: z.email(),
   *   output: z.boolean(),
   *   signals: { confirm: z.boolean() },
   * });
   *
   * async function register(node: Node) {
   *   const run = node.workflow(signup, "user-1");
   *   await run.start("ada@example.com");
   *   await run.signal("confirm", true);
   *   console.log(await run.result());
   * }
   * ```
   * @param id 1 to 256 bytes of UTF-8.
   * @throws `plugin_missing` without a coordination plugin.
   */
  workflow<D extends WorkflowDefinition>(definition: D, id: string): RunClient<D> {
    return runClient(this.#context, definition, id);
  }

  /**
   * Returns all runs of a workflow, to list or count them.
   *
   * @example
   * ```ts
   * import { defineWorkflow, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const signup = defineWorkflow("signup", { version: 1, input: z.email() });
   *
   * async function retryFailed(node: Node) {
   *   const runs = node.workflows(signup);
   *   for await (const { id } of runs.list("failed")) console.log(id);
   *   await runs.retryMany({ state: "failed" });
   * }
   * ```
   * @throws `plugin_missing` without a coordination plugin.
   */
  workflows(definition: WorkflowDefinition): RunCollection {
    return runCollection(this.#context, definition);
  }

  /**
   * Acquires a cluster-wide exclusive lock.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function invoice(node: Node) {
   *   await using lock = await node.lock("invoice-42", { wait: "5s" });
   *   // `lock.epoch` is a fencing token: a server can reject older ones.
   *   await fetch("https://bank.example/pay", { signal: lock.signal });
   * }
   * ```
   * @throws `lock_held`, naming the holder, if the wait times out; `no_quorum` if Raft has no
   * quorum; `plugin_missing` without a coordination plugin; the signal's abort reason.
   */
  lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return acquireLock(this.#context, name, options);
  }

  /**
   * Joins a leader election until disposed, and runs a callback while this node is the leader. When
   * the callback returns, another candidate takes over. A draining node withdraws.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * function app(node: Node, importBatch: (signal: AbortSignal) => Promise<void>) {
   *   node.elect("importer", async ({ signal }) => {
   *     // Runs on one node at a time.
   *     while (!signal.aborted) await importBatch(signal);
   *   });
   * }
   * ```
   * @param run the leader's work. It must stop when its signal aborts.
   * @throws `invalid_argument`, `plugin_missing`.
   */
  elect(name: string, run: (leadership: Leadership) => unknown): Candidacy {
    return standForElection(this.#context, name, run);
  }

  /**
   * Registers a cron job until disposed. Each scheduled run happens once in the cluster, on one of
   * the nodes that registered the job.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * const nightly = (node: Node) =>
   *   node.cron("nightly", "0 3 * * *", { timeZone: "Europe/Amsterdam" }, ({ at }) => {
   *     console.log(`the report of ${at.toISOString()}`);
   *   });
   * ```
   * @param pattern minute, hour, day, month and weekday, with an optional leading seconds field; or
   * a nickname such as `@daily`.
   * @throws `invalid_argument` for an invalid pattern or time zone; `plugin_missing`.
   */
  cron(
    name: string,
    pattern: string,
    ...rest:
      | [handler: (context: CronContext) => unknown]
      | [options: CronOptions, handler: (context: CronContext) => unknown]
  ): CronJob {
    const [options, handler] = rest.length === 1 ? [{}, ...rest] as const : rest;
    return scheduleCronJob(this.#context, name, pattern, options, handler);
  }

  /**
   * Opens a small cluster-wide key-value store. It is strongly consistent by default, and
   * eventually consistent with `{ tier: "latent" }`.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * async function limits(node: Node) {
   *   const settings = node.store("settings", z.object({ limit: z.number() }));
   *   await settings.set("api", { limit: 10 });
   *   for await (const { value } of settings.watch("api")) console.log(value?.limit);
   * }
   * ```
   */
  store<S extends Schema<unknown, unknown>>(
    name: string,
    schema: S,
    options: StoreOptions = {},
  ): SharedStore<S> {
    requirePlugin(this.#context, "node.store", sharedStores, "mycnet.stores");
    const owner = storeOwner(this.get, () => this.#lifecycle.stopStarted);
    return (this.#stores ?? this.get(sharedStores)).open(owner, name, schema, options);
  }

  /**
   * Opens a presence topic, such as who is in a room. Any node lists and watches the entries that
   * nodes track in it. An entry ends when it is disposed of, or when its node stops or fails.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * async function visit(node: Node) {
   *   const lobby = node.presence("lobby", z.string());
   *   using _ada = await lobby.track("ada", "reading");
   *   console.log(await lobby.list());
   * }
   * ```
   */
  presence<S extends Schema<unknown, unknown>>(topic: string, schema: S): Presence<S> {
    return openPresence(this.#context, this.#stores, topic, schema);
  }

  /**
   * Opens a replicated memory region. Each commit is copied to a second node, and the next node to
   * open the region resumes from the last commit. Requires the `replication` plugin.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function note(node: Node, order: Uint8Array, at: number) {
   *   await using region = await node.memory("orders", { bytes: 64 << 20 });
   *   region.bytes.set(order, at);
   *   await region.commit();
   * }
   * ```
   * @throws `lock_held` if it is already open on any node; `memory_lost`; `unavailable` if its
   * replicas do not respond; `overloaded` if there is no capacity; `invalid_argument`, `no_quorum`,
   * `plugin_missing`; the signal's abort reason.
   */
  async memory(name: string, options: RegionOptions): Promise<Region> {
    return await this.get(replication).region(name, options);
  }

  /**
   * Hosts a replicated memory region until disposed. Of the nodes that call this, one opens the
   * region and runs the callback. After a crash, drain or deploy, it runs on the successor.
   * @example
   * ```ts
   * import type { Node, RegionCallback } from "@mycnet/runtime";
   * const app = (node: Node, serveScores: RegionCallback) =>
   *   node.hostRegion("scores", { bytes: "256Mi" }, serveScores);
   * ```
   * @param run the primary's work. It must stop when its signal aborts.
   * @throws `invalid_argument`, `duplicate_handler`, `permission_denied`, `plugin_missing`.
   */
  hostRegion(
    name: string,
    options: HostRegionOptions,
    run: RegionCallback<PrimaryRegion>,
  ): HostedRegion {
    return hostRegion(this.#context, name, options, run);
  }

  /**
   * Saves a region as of one commit to a file or stream, while commits continue.
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   * const save = (node: Node) => node.saveRegion("scores", "scores.region");
   * ```
   * @throws `not_found`, `memory_lost`; `unavailable` if the primary changes meanwhile.
   */
  async saveRegion(
    name: string,
    to: string | WritableStream<Uint8Array>,
    options: SaveRegionOptions = {},
  ): Promise<SavedRegion> {
    return await this.get(replication).saveRegion(name, to, options);
  }

  /**
   * Creates a region from a saved one. Nothing changes unless the whole file is intact.
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   * const load = (node: Node) => node.loadRegion("scores", "scores.region");
   * ```
   * @throws `already_exists`, `corrupted`; `overloaded` if this node has no room for it.
   */
  async loadRegion(
    name: string,
    from: string | AsyncIterable<Uint8Array>,
    options: LoadRegionOptions = {},
  ): Promise<SavedRegion> {
    return await this.get(replication).loadRegion(name, from, options);
  }

  /**
   * Runs `body` as a transaction: its changes to sessions and participants take effect together or
   * not at all. After a conflict the body runs again, so it must have no other side effects.
   *
   * @example
   * ```ts
   * import { defineSession, type Node } from "@mycnet/runtime";
   * import { z } from "zod";
   *
   * const account = defineSession("account", {
   *   version: 1,
   *   state: z.object({ balance: z.int() }),
   *   methods: { add: { input: z.int(), output: z.int() } },
   * });
   *
   * async function transfer(node: Node, amount: number) {
   *   await node.transaction(async (tx) => {
   *     const left = await tx.session(account, "ada").add(-amount);
   *     if (left < 0) throw new Error("insufficient funds"); // Nothing changes.
   *     await tx.session(account, "bob").add(amount);
   *   });
   * }
   * ```
   * @throws `transaction_unknown` if it may have committed; `transaction_incomplete` if it has
   * committed but is not visible everywhere yet. After any other error, nothing has changed.
   */
  async transaction<T>(
    body: (tx: TransactionBodyContext) => T,
    options?: TransactionOptions,
  ): Promise<Awaited<T>> {
    if (this.#program.running === undefined) await this.#program.reloaded({ ...options });
    return await this.get(transactions).run(body, options);
  }

  /**
   * Registers a transaction participant until disposed, and recovers its prepared work.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   * import { type PgPool, postgresParticipant } from "@mycnet/runtime/postgres";
   *
   * async function app(node: Node, pool: PgPool) {
   *   const orders = postgresParticipant("orders", pool);
   *   node.participant(orders);
   *   await node.transaction(async (tx) => {
   *     const db = await tx.use(orders);
   *     await db.query("INSERT INTO orders (item) VALUES ($1)", ["tea"]);
   *   });
   * }
   * ```
   * @throws `duplicate_handler` if the name is taken; `invalid_argument`; `plugin_missing`.
   */
  participant(participant: Participant): AsyncDisposable {
    checkArgument(
      typeof participant?.begin === "function",
      "participant",
      "it needs a begin method",
    );
    if (!this.#program.reloading) void this.get(transactions); // Throws if there is none.
    return this.#program.with(transactions, (it) => it.register(participant));
  }

  /**
   * Adds middleware to all outgoing and incoming calls, except consensus calls, until disposed.
   *
   * @example
   * ```ts
   * import { CallError, type Node } from "@mycnet/runtime";
   *
   * function app(node: Node) {
   *   node.use((call, next) => {
   *     if (call.side === "server" && call.metadata.tenant === undefined) {
   *       throw new CallError("permission_denied", "metadata.tenant is required");
   *     }
   *     return next();
   *   });
   * }
   * ```
   */
  use(middleware: Middleware): AsyncDisposable {
    requirePlugin(this.#context, "node.use", services, "services");
    return this.#program.with(services, (it) => it.use(middleware));
  }

  /**
   * Returns the node that a call would be routed to now. See {@linkcode Services.route}.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * function printRoute(node: Node, user: string) {
   *   const id = node.route("greeter", { affinity: user });
   *   console.log(id ?? "no node serves greeter");
   * }
   * ```
   */
  route(...args: Parameters<Services["route"]>): string | undefined {
    validateOptions("node.route", args[1], rules.route);
    return this.#program.layers.services.route(...args);
  }

  /**
   * Lists the other known nodes and their links.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * function printMembers(node: Node) {
   *   for (const { id, state } of node.members()) console.log(id, state);
   * }
   * ```
   */
  members(): readonly PeerInfo[] {
    return this.get(peers).list();
  }

  /**
   * Lists the service directory: one record per node, including this one.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * function printServices(node: Node) {
   *   for (const record of node.services()) {
   *     console.log(record.node, record.services.map(({ name }) => name));
   *   }
   * }
   * ```
   */
  services(): readonly ServiceRecord[] {
    return structuredClone(this.#program.layers.services.records()); // The originals are shared.
  }

  /**
   * Returns the node's health: the worst status that any plugin reports, with reasons.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * function healthResponse(node: Node) {
   *   const { status, reasons } = node.health();
   *   const code = status === "unhealthy" ? 503 : 200;
   *   return Response.json({ status, reasons }, { status: code });
   * }
   * ```
   */
  health(): NodeHealth {
    return this.get(nodeControl).health();
  }

  /**
   * Returns counters and gauges, by category and name.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * function printMetrics(node: Node) {
   *   for (const [category, values] of Object.entries(node.metrics())) {
   *     console.log(category, values);
   *   }
   * }
   * ```
   */
  metrics(): Readonly<Record<string, Readonly<Record<string, number>>>> {
    return this.get(nodeControl).metrics();
  }

  /**
   * Streams new events. A slow reader loses the oldest ones and gets a `lagged` event.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function logFailures(node: Node, signal: AbortSignal) {
   *   for await (const event of node.events({ signal })) {
   *     if (event.type === "node_failed") console.log(event.node.id, event.reason);
   *   }
   * }
   * ```
   */
  events(options?: ReaderOptions): AsyncIterableIterator<NodeEvent> {
    validateOptions("node.events", options, rules.reader);
    return this.#events.subscribe(options);
  }

  /**
   * Lists the running plugins, providers before consumers.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * function printStartTimes(node: Node) {
   *   for (const { id, startMs } of node.plugins()) console.log(id, startMs);
   * }
   * ```
   */
  plugins(): readonly (RunningPlugin & { readonly reason?: PluginReason })[] {
    return this.#context.chosen.running();
  }

  /**
   * Applies a new configuration. If that fails, the current one stays in effect. A change that
   * would lose application state waits for a restart, and is listed in the result's `pending`.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function useRoundRobin(node: Node) {
   *   const { started, reconfigured } = await node.reconfigure({
   *     plugins: { services: { balancer: "round_robin" } },
   *   });
   *   console.log(started, reconfigured);
   * }
   * ```
   * @param config replaces the file's configuration and that of earlier calls. It is merged over
   * the options of `createNode`: a setting, profile or plugin named in both takes the value given
   * here. The file applies again the next time it changes.
   */
  reconfigure(config: MycnetConfig, options: ReloadOptions = {}): Promise<BootReport> {
    validateOptions("node.reconfigure", options ?? undefined, { force: option.boolean });
    // What a plugin registers in its setup must not end with the term of the calling code.
    return inCleanContext(() => this.#reconfigure(config, { force: options?.force === true }));
  }

  /**
   * Handles an admin request in process.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function prometheusText(node: Node, token: string) {
   *   const headers = { authorization: `Bearer ${token}` };
   *   const request = new Request("http://localhost/metrics", { headers });
   *   const response = await node.fetchAdmin(request);
   *   return await response.text();
   * }
   * ```
   * @throws `plugin_missing` without an admin plugin.
   */
  async fetchAdmin(request: Request): Promise<Response> {
    return await this.get(admin).fetch(request);
  }

  /** Internal. `createNode` calls this when boot is complete. */
  start(): void {
    this.#self = this.get(identity).self;
    this.#kernel.live(sharedStores).each((it) => void (this.#stores = it));
    this.#lifecycle.started = true;
  }

  /**
   * Stops accepting work and finishes in-flight calls, streams, messages and transfers. Other nodes
   * are notified and route around this one without errors.
   *
   * Resolves when that work is done and guaranteed messages have been sent to all reachable nodes,
   * or at the timeout. The node keeps running for this program, but only a restart makes it accept
   * work again. {@linkcode Node.stop} drains first.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function shutDown(node: Node, pool: { end(): Promise<void> }) {
   *   await node.drain({ timeout: "30s" });
   *   await pool.end(); // Calls in flight have finished, or the timeout has passed.
   *   await node.stop();
   * }
   * ```
   */
  drain(options: DrainOptions = {}): Promise<void> {
    validateOptions("node.drain", options, rules.drain);
    const { timeout } = options;
    const limitMs = timeout === undefined ? undefined : parseDuration(timeout, "timeout");
    return this.#lifecycle.drain("drain", limitMs);
  }

  /**
   * Runs `close` as the first step of a stop, restart or leave, so that the open requests of your
   * own server can still use the node. The stop waits for it up to `plugins.services.drainTimeout`.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * function serveHttp(node: Node, handler: Deno.ServeHandler) {
   *   const server = Deno.serve(handler);
   *   node.beforeStop(() => server.shutdown());
   * }
   * ```
   * @returns a handle whose disposal removes the callback.
   */
  beforeStop(close: () => unknown): Disposable {
    if (typeof close !== "function") {
      throw new MycnetError("invalid_argument", "node.beforeStop: expected a function", {
        remedy: "Write: node.beforeStop(() => server.shutdown())",
      });
    }
    return this.#lifecycle.beforeStop(close);
  }

  /**
   * Drains and stops so that a supervisor can restart it. See {@linkcode Node.restarting}.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function restartProcess(node: Node) {
   *   await node.restart("new release");
   *   Deno.exit(75); // The supervisor starts the process again.
   * }
   * ```
   * @throws `unsupervised` if there is no supervisor; the node keeps running.
   */
  async restart(reason = "restarting"): Promise<void> {
    if (!this.supervised) {
      throw new MycnetError("unsupervised", `"${this.id}" has no supervisor to restart it`);
    }
    this.#lifecycle.restarting = true;
    await this.stop(reason);
  }

  /**
   * Drains and stops the node. Repeated calls return the same promise.
   *
   * @example
   * ```ts
   * import type { Node } from "@mycnet/runtime";
   *
   * async function runUntilSignal(node: Node) {
   *   Deno.addSignalListener("SIGTERM", () => node.stop("SIGTERM"));
   *   await node.closed;
   * }
   * ```
   */
  stop(reason = "stopping"): Promise<void> {
    return this.#lifecycle.stop(reason);
  }

  /**
   * Calls {@linkcode Node.stop}.
   *
   * @example
   * ```ts
   * import { createNode } from "@mycnet/runtime";
   *
   * async function main() {
   *   await using node = await createNode();
   *   console.log(node.id);
   * } // The node has stopped here, also after an error.
   * ```
   */
  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}
