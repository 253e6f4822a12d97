/**
 * Services: typed, load-balanced calls to any node that serves them. Both sides import the same
 * definition, created by `defineService`, which types clients, handlers and middleware.
 */
import type { Rate, RoutedCall, RoutingRule } from "@mycnet/protocols/balancing";
import type { Priority } from "@mycnet/protocols/frame";
import type { NodeType, Principal } from "@mycnet/protocols/identity";
import type { AllowedCaller } from "@mycnet/protocols/policy";
import { type Logger, type Topic, topic } from "../kernel/host.ts";
import { type Capability, capability } from "../kernel/plugin.ts";
import type { JsonSchema, Schema, SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { AuthenticatedClient, UntypedAuthorize } from "./gateway.ts";
import type { HealthReport, HealthStatus, HistogramValue } from "./telemetry.ts";

export type { JsonSchema, RoutingRule };

/** One method as the directory describes it. */
export interface MethodDescription {
  /** The method name, unique within the service. */
  readonly name: string;
  /**
   * `unary`: one response. `stream`: server streaming. `upload`: client streaming. `duplex`: both.
   */
  readonly kind: "unary" | "stream" | "upload" | "duplex";
  /** True if the method is safe to run twice, so failed calls are retried on another node. */
  readonly idempotent: boolean;
  /** True for a stream that is declared `endless`. */
  readonly endless?: boolean;
  /** True if the server has a `concurrency` for the method. */
  readonly limited?: boolean;
  /** The method's own `timeout`, in ms. Absent if it declares none. */
  readonly timeoutMs?: number;
  /** The JSON Schema of the input. Absent if any input is accepted. */
  readonly input?: JsonSchema;
  /** The schema of the response. */
  readonly output?: JsonSchema;
  /** The JSON Schema of each uploaded item. */
  readonly uploadItem?: JsonSchema;
  /** The JSON Schema of each streamed response item. */
  readonly streamItem?: JsonSchema;
  /** True for a session's method that is declared `readOnly`. */
  readonly readOnly?: boolean;
  /** True if such a method may run on any in-sync copy. */
  readonly anyCopy?: boolean;
  /** For a method that every table has: the layout of the records that it takes and returns. */
  readonly stateVersion?: number;
  /**
   * True if such a method takes and returns the fields that only its caller declares.
   * @internal
   */
  readonly wholeRecords?: boolean;
  /** The schemas with values that JSON lacks. A date, for example, has only the title "$date". */
  readonly approximate?: {
    readonly input?: JsonSchema;
    readonly output?: JsonSchema;
    readonly uploadItem?: JsonSchema;
    readonly streamItem?: JsonSchema;
  };
  /** True if the response or an item may be undefined, which JSON Schema cannot say. */
  readonly optionalOutput?: boolean;
  /** The schemas that gateways publish and route by, in the form of `approximate`. */
  readonly documented?: {
    readonly input?: JsonSchema | undefined;
    readonly output?: JsonSchema | undefined;
    readonly streamItem?: JsonSchema | undefined;
  };
}

/** A service as one node advertises it. */
export interface ServiceDescription {
  /** The service name, unique within the cluster. */
  readonly name: string;
  /** The interface version, set by the service's author. */
  readonly version: number;
  /** The methods, in definition order. */
  readonly methods: readonly MethodDescription[];
  /** The JSON Schemas of the data of its declared errors, by name. */
  readonly errors?: Readonly<Record<string, JsonSchema>>;
  /** HTTP statuses of declared errors. See {@linkcode ServiceDefinition.httpStatuses}. */
  readonly httpStatuses?: Readonly<Record<string, number>>;
  /** Fields that are removed on purpose. See {@linkcode ServiceDefinition.retiredFields}. */
  readonly retiredFields?: readonly string[];
  /** True for a session type, whose calls need a key. */
  readonly session?: boolean;
  /** True for the session type of a workflow, whose keys are the ids of runs. */
  readonly workflow?: boolean;
  /** True if its server has an `authorize` function. */
  readonly authorizes?: boolean;
}

/** A service in the directory, with the nodes that serve it. */
export interface ServiceListing {
  /** The description of the highest version being served. */
  readonly service: ServiceDescription;
  /** The sorted ids of the nodes that serve any version. */
  readonly nodes: readonly string[];
  /** The nodes that still serve a lower version. */
  readonly older: readonly string[];
}

/** One method's statistics since this node started serving it. */
export interface MethodStatistics {
  /** The name of the service. */
  readonly service: string;
  /** The name of the method. */
  readonly method: string;
  /** The number of completed calls, including failed and rejected ones. */
  readonly calls: number;
  /** The number of failed and rejected calls, by error code. */
  readonly errors: Readonly<Record<string, number>>;
  /** How many of the latest calls have thrown, timed out or lacked something. Absent if none. */
  readonly failuresInARow?: number | undefined;
  /** The number of calls that are queued or running. */
  readonly active: number;
  /** The duration of unary calls, including queueing. Sampled above 8 calls per millisecond. */
  readonly seconds: HistogramValue;
  /** The median duration over the last 30 to 60 s, in ms. Undefined if there were no calls. */
  readonly p50Ms?: number | undefined;
  /** The 99th percentile duration over the same period, in ms. */
  readonly p99Ms?: number | undefined;
}

/** A node's signed directory record. Only that node writes it, and a higher version replaces it. */
export interface ServiceRecord {
  /** The id of the node that owns the record. */
  readonly node: string;
  /** The self-reported node type. The node's certificate, if any, is authoritative. */
  readonly type?: NodeType | undefined;
  /** The incarnation of the node that wrote the record. */
  readonly generation: number;
  /** Increases with each change within a generation. */
  readonly version: number;
  /** The node's addresses, as `scheme://host:port`. */
  readonly addresses: readonly string[];
  /** The services that the node serves. */
  readonly services: readonly ServiceDescription[];
  /** The health check reports of the node's services that are not healthy, by service name. */
  readonly troubles?: Readonly<Record<string, HealthReport>> | undefined;
}

/** Options of a call. */
export interface CallOptions {
  /**
   * The timeout for all attempts together: `"2s"`, `"100ms"` or milliseconds. Default 5 s. For a
   * stream it applies to the first item. A stream without a timeout may stay idle indefinitely; the
   * 5 s then only limit the wait for a server to accept the call. An upload without a timeout
   * fails only after 30 s without progress, or after its method's `timeout` without progress.
   */
  readonly timeout?: number | string;
  /** Cancels the call, including on the server. */
  readonly signal?: AbortSignal;
  /** The call's priority in queues. Default `normal`. */
  readonly priority?: Priority;
  /**
   * A key that groups related calls, so that a balancer can keep them on one node. The handler sees
   * it. 1 to 256 characters.
   */
  readonly affinity?: string;
  /**
   * A fencing token, e.g. a leader's term: 0 to 2^53 - 1. A server that has seen a higher one with
   * the same affinity rejects the call with `lease_lost`.
   */
  readonly fencingEpoch?: number;
  /** Key-value pairs sent with the call and its nested calls. At most 64 keys and 8 KiB. */
  readonly metadata?: Readonly<Record<string, string>>;
  /** Sends the call to this node only. */
  readonly node?: string;
  /**
   * The maximum number of attempts for an idempotent method or with `idempotencyKey`. Attempts that
   * reached no server do not count. Default 3.
   */
  readonly attempts?: number;
  /**
   * A deduplication key of 1 to 256 bytes of UTF-8, for unary methods only. A repeated call (same
   * method, key and input) gets the first call's response without running again, even while that
   * call is in flight. For a service's method that is not `idempotent`, the key holds in the whole
   * cluster for 24 hours. A service's handler gets at least a minute, and goes on if its caller
   * gives up.
   *
   * After a lost link the call is retried. Reusing a key with a different input fails with
   * `invalid_argument`. If a service's handler has ended without a result or a declared error, a
   * repeat fails with `answer_gone`. It runs again only if its method is `idempotent`, or it has
   * created its `CallError` with `mayHaveRun: false`.
   */
  readonly idempotencyKey?: string;
  /**
   * Hedges an idempotent unary call: if the response is slow, calls a second server and uses the
   * first response. True hedges after this client's 95th percentile latency; a duration (`"20ms"`
   * or milliseconds) sets a fixed delay. At most 5 % of calls are hedged. Default false.
   */
  readonly hedge?: boolean | number | string;
}

/** Options of a call by name, made without a service definition. */
export interface NamedCallOptions extends CallOptions {
  /** The session's key. Required for a session type, and an error for a service. */
  readonly key?: string;
  /** The items to upload. */
  readonly upload?: AsyncIterable<unknown>;
  /** The minimum service version. Default: any version that has the method. */
  readonly version?: number;
  /** Like `version`, but falls back to lower versions if the directory has no other. */
  readonly preferredVersion?: number;
  /** The headers of the HTTP request that makes this call. Only routing rules read them. */
  readonly headers?: RoutedCall["headers"];
  /** Set by a gateway if its client has made up the `idempotencyKey`. A session forgets it sooner. */
  readonly isKeyAutomatic?: boolean;
  /** Set by a gateway. While any server has `authorize`, the call goes only to those. */
  readonly authorization?: {
    /** Refuses the call if no server has `authorize`. */
    readonly isStrict?: boolean | undefined;
    /** The time within which a stream ends once `authorize` refuses it. Default: no rechecks. */
    readonly recheckMs?: number | undefined;
  };
}

/** A schema with any input and output types. */
// deno-lint-ignore no-explicit-any -- a bound for inference: the types come from the schema itself.
export type AnySchema = Schema<any, any>;

/** The fields common to all method definitions. */
export interface MethodBase {
  /** The schema of the call's input. */
  readonly input: AnySchema;
  /** The schema of each item that the caller uploads after the input. Omit for no upload. */
  readonly upload?: AnySchema;
  /** True if it is safe to run twice, so failed calls may be retried elsewhere. Default false. */
  readonly idempotent?: boolean;
  /** The default timeout for all attempts together: `"2s"` or milliseconds. Default 5 s. */
  readonly timeout?: number | string;
}

/** A method that returns one response. */
export interface UnaryMethod extends MethodBase {
  /** The schema of the response. */
  readonly output: AnySchema;
  /** Not allowed together with `output`. See {@linkcode StreamMethod}. */
  readonly stream?: undefined;
}

/** A method that returns a stream of items. */
export interface StreamMethod extends MethodBase {
  /** The schema of each item in the stream. */
  readonly stream: AnySchema;
  /**
   * True for a subscription or another stream that never finishes by itself. When its server drains,
   * it ends with `unavailable` at its next pause instead of at the drain timeout. Default false.
   */
  readonly endless?: boolean;
  /** Not allowed together with `stream`. See {@linkcode UnaryMethod}. */
  readonly output?: undefined;
}

/** The definition of a service method. */
export type MethodDefinition = UnaryMethod | StreamMethod;

/** The methods of a service by name. */
export type Methods = Readonly<Record<string, MethodDefinition>>;

/** The schemas of a service's declared errors, by name. */
export type ErrorSchemas = Readonly<Record<string, AnySchema>>;

/** The contract shared by a service's clients and servers. Created by `defineService`. */
export interface ServiceDefinition<
  M extends Methods = Methods,
  E extends ErrorSchemas = ErrorSchemas,
> {
  /** The cluster-wide name: a letter, then letters, digits, `.`, `_` or `-`; 63 at most. */
  readonly name: string;
  /**
   * The interface version. Increase it by one for each backward-compatible addition. A server
   * accepts clients of its own version or lower. A breaking change needs a new service name.
   */
  readonly version: number;
  /** The method definitions, by name. */
  readonly methods: M;
  /** Errors that the service declares, by name. */
  readonly errors: E;
  /**
   * Fields that no caller needs any more. They may be dropped from inputs and missing from results,
   * which otherwise fails a call and stops a deploy. An entry is the end of a path that starts with
   * the method: `"bio"`, `"author.bio"` or `"update.author.bio"`.
   */
  readonly retiredFields?: readonly string[];
  /** The HTTP status with which gateways answer a declared error: 400 to 499. Default 422. */
  readonly httpStatuses?: Readonly<Record<string, number>>;
}

/** A function of one input, which is optional if the schema accepts undefined. */
export type InputFunction<In, Result> = undefined extends In
  ? (input?: In, options?: CallOptions) => Result
  : (input: In, options?: CallOptions) => Result;

/** The items that a caller uploads. */
export type UploadItems<T> = AsyncIterable<T> | Iterable<T>;

/** The return type of a client method. */
export type MethodResult<M extends MethodDefinition> = M extends
  { stream: infer S extends AnySchema } ? AsyncIterableIterator<SchemaOutput<S>>
  : M extends { output: infer O extends AnySchema } ? Promise<SchemaOutput<O>>
  : never;

/** The client function for a method. */
export type ClientMethod<M extends MethodDefinition> = M extends
  { upload: infer U extends AnySchema } ? (
    input: SchemaInput<M["input"]>,
    items: UploadItems<SchemaInput<U>>,
    options?: CallOptions,
  ) => MethodResult<M>
  : InputFunction<SchemaInput<M["input"]>, MethodResult<M>>;

/** A typed service client: a plain object with one function per method. */
export type Client<D> = D extends ServiceDefinition<infer M, infer _E>
  ? { readonly [K in keyof M]: ClientMethod<M[K]> }
  : never;

/** The return type of a method's handler. */
export type HandlerResult<M extends MethodDefinition> = M extends
  { stream: infer S extends AnySchema } ? AsyncIterable<SchemaInput<S>> | Iterable<SchemaInput<S>>
  : M extends { output: infer O extends AnySchema } ? SchemaInput<O> | Promise<SchemaInput<O>>
  : never;

/** The context that a method's handler gets. */
export type HandlerContext<M extends MethodDefinition> =
  & (M extends { upload: infer U extends AnySchema } ? UploadContext<SchemaOutput<U>> : CallContext)
  & (M extends { stream: infer S extends AnySchema }
    ? [SchemaOutput<S>] extends [Uint8Array] ? FileContext : unknown
    : unknown);

/** The handler of one method: a function, or an async generator for a stream. */
export type Handler<M extends MethodDefinition, Extra = unknown> = (
  input: SchemaOutput<M["input"]>,
  context: HandlerContext<M> & Extra,
) => HandlerResult<M>;

/**
 * The implementation of a service: one handler per method.
 * `Extra` has the members that a wrapper of yours adds to the context.
 */
export type Handlers<D, Extra = unknown> = D extends ServiceDefinition<infer M, infer _E>
  ? { readonly [K in keyof M]: Handler<M[K], Extra> }
  : never;

/** The second argument of `defineService`. */
export interface ServiceParts<M extends Methods, E extends ErrorSchemas> {
  /** The interface version. See {@linkcode ServiceDefinition.version}. */
  readonly version: number;
  /** The method definitions, by name. */
  readonly methods: M;
  /** The schemas of the service's declared errors, by name. Default none. */
  readonly errors?: E;
  /** HTTP statuses of declared errors. See {@linkcode ServiceDefinition.httpStatuses}. */
  readonly httpStatuses?: { readonly [K in keyof NoInfer<E>]?: number };
  /** Fields that are removed on purpose. See {@linkcode ServiceDefinition.retiredFields}. */
  readonly retiredFields?: readonly string[];
}

/** The context passed to a method's handler. */
export interface CallContext extends HandlerLog {
  /** The name of the service. */
  readonly service: string;
  /** The name of the method. */
  readonly method: string;
  /** The calling node, as proven by its certificate. For local calls, this node. */
  readonly caller: Principal;
  /**
   * Aborts when the caller cancels or disconnects, the deadline passes, or this node stops. A
   * response stream is then closed, but a generator that is blocked in an `await` only closes if it
   * observes this signal.
   */
  readonly signal: AbortSignal;
  /** The metadata of this call, including that inherited from its parent call. */
  readonly metadata: Readonly<Record<string, string>>;
  /** The gateway's client as `authorize` gets it, also in nested calls. Undefined for other calls. */
  readonly client?: AuthenticatedClient | undefined;
  /** The caller's priority. */
  readonly priority: Priority;
  /** The caller's affinity key. See {@linkcode CallOptions.affinity}. */
  readonly affinity: string | undefined;
  /** The caller's fencing token, if any. `node.serve` rejects calls with a stale one. */
  readonly fencingEpoch: number | undefined;
  /** Returns the ms left until the deadline: `Infinity` without one, 0 once it has passed. */
  deadline(): number;
}

/** The part of a context with which a handler, job or step logs. */
export interface HandlerLog {
  /** Writes to the node's log. Each line names the call, job or run, and its request id. */
  readonly log: Logger;
}

/** The context of a method with `upload`. */
export interface UploadContext<Item> extends CallContext {
  /** The validated items from the caller. Iterate once; breaking out rejects the rest. */
  readonly upload: AsyncIterableIterator<Item>;
}

/** How a gateway sends a stream of bytes as a file. */
export interface FileDescription {
  /** The media type. Default `application/octet-stream`. */
  readonly type?: string | undefined;
  /** The number of bytes. A download with any other number fails. Default: unknown. */
  readonly length?: number | undefined;
  /** The name under which a browser saves it. */
  readonly name?: string | undefined;
  /** True lets a browser show the file instead of saving it. It runs no script. */
  readonly inline?: boolean | undefined;
  /** The `Cache-Control` header. Default `private, no-store`. */
  readonly cacheControl?: string | undefined;
  /** A text that changes whenever the bytes do, such as a hash. It becomes the `ETag` header. */
  readonly etag?: string | undefined;
  /**
   * True if the handler sends just the bytes that `describeFile` returns, so that a download can
   * seek and resume. It needs `length` and `etag`.
   */
  readonly ranges?: boolean | undefined;
}

/** A part of a file. */
export interface ByteRange {
  /** The offset of its first byte. */
  readonly start: number;
  /** The offset after its last byte. `Infinity` for a file without a `length`. */
  readonly end: number;
}

/** The headers with which a download asks for a part of a file. */
export interface RangeRequest {
  /** The `Range` header. */
  readonly range?: string | undefined;
  /** The `If-Range` header. */
  readonly ifRange?: string | undefined;
}

/** What the context of a method whose `stream` is bytes has too. */
export interface FileContext {
  /**
   * Describes the file that a gateway's client downloads. Call it before the first chunk.
   * @returns the bytes to send, which may be none. Without `ranges`, that is the whole file.
   */
  describeFile(file: FileDescription): ByteRange;
}

/** A call as middleware sees it. */
export interface MiddlewareCall {
  /** Whether the middleware runs on the client or the server. */
  readonly side: "client" | "server";
  /** The name of the service. */
  readonly service: string;
  /** The name of the method. */
  readonly method: string;
  /** The kind of method: unary, stream, upload or duplex. */
  readonly kind: MethodDescription["kind"];
  /** The caller's priority. */
  readonly priority: Priority;
  /** The caller's affinity key. See {@linkcode CallOptions.affinity}. */
  readonly affinity: string | undefined;
  /** The caller's fencing token. See {@linkcode CallOptions.fencingEpoch}. */
  readonly fencingEpoch: number | undefined;
  /** The call's metadata. On the client it may be modified before calling `next`. */
  readonly metadata: Record<string, string>;
  /** The calling node. On the client, this node. */
  readonly caller: Principal;
  /** Aborts when the call is cancelled. On the client, the caller's own signal, if any. */
  readonly signal: AbortSignal | undefined;
  /** The session's key, if this is a call to a session. */
  readonly key?: string | undefined;
  /** The input as the client passed it, not yet validated. */
  readonly input: unknown;
}

/** A function that wraps calls and invokes `next` to continue them. */
export type Middleware = (
  call: MiddlewareCall,
  next: () => Promise<unknown>,
) => unknown;

/** Options of a client. Per-call options take precedence. */
export interface ClientOptions {
  /**
   * The load balancer: a balancer plugin's instance id, or a custom balancer. Default: the one set
   * for this service in `plugins.services`, otherwise its `balancer` (`"adaptive"`).
   */
  readonly balance?: string | Balancer;
  /**
   * The failover policy when a node fails or leaves.
   * - `"immediate"` (default): tries the next node at once; pauses only after trying all of them.
   * - `"graceful"`: moves an `affinity` key only after its in-flight calls on the old node have
   * ended.
   * - `{ wait: "2s" }`: gives a lost or non-serving node this long to return before trying the
   * next.
   */
  readonly failover?: "immediate" | "graceful" | { readonly wait: number | string };
  /** The timeout of each call. Default: the method's. See {@linkcode CallOptions.timeout}. */
  readonly timeout?: number | string;
  /** The maximum number of attempts. Default 3. See {@linkcode CallOptions.attempts}. */
  readonly attempts?: number;
  /** The priority of calls. Default: that of the call being served, otherwise `"normal"`. */
  readonly priority?: Priority;
  /** Metadata sent with every call. */
  readonly metadata?: Readonly<Record<string, string>>;
}

/** The constraints for choosing a node. */
export interface RouteOptions {
  /** The minimum service version. Default 1. */
  readonly version?: number;
  /** The load balancer. See {@linkcode ClientOptions.balance}. */
  readonly balance?: ClientOptions["balance"];
  /** The caller's affinity key. See {@linkcode CallOptions.affinity}. */
  readonly affinity?: string;
  /** The method to be called. Default: any. */
  readonly method?: string;
  /** The call's metadata, for routing rules. */
  readonly metadata?: RoutedCall["metadata"];
  /** The headers of the call's gateway request, for routing rules. */
  readonly headers?: RoutedCall["headers"];
  /** The call's input, for routing rules and for balancers that use its size. */
  readonly input?: unknown;
}

/** A load balancing override for a service. Omitted fields keep their configured values. */
export interface RouteRule {
  /** The id of a balancer. */
  readonly balancer?: string;
  /** Relative weights by node id. Unlisted nodes have weight 1. */
  readonly weights?: Readonly<Record<string, number>>;
  /** The program's routing rules for the service. Omit it to keep them; `[]` clears them. */
  readonly rules?: readonly RoutingRule[];
}

/** A routing rule in effect. */
export interface ListedRule extends Omit<RoutingRule, "match" | "sticky"> {
  /** The conditions, with `true` in place of a function. */
  readonly match?: (Omit<NonNullable<RoutingRule["match"]>, "when"> & { when?: true }) | undefined;
  /** The sticky key, with `true` in place of a function. */
  readonly sticky?: Readonly<Record<string, string>> | true | undefined;
  /** Where the rule was set. */
  readonly source: "configuration" | "program" | "cluster";
}

/** How the routing rules of a service treat one call. */
export interface RuleExplanation {
  /** The rules, in the order in which they are tried. */
  readonly list: readonly RuleOutcome[];
  /** The rule that routes the call. Absent for the default destination. */
  readonly rule?: string | undefined;
  /** The call's destination, e.g. `tags.tenant=acme` or `default`. */
  readonly destination: string;
  /** The destinations that the call was assigned to first, but that have no usable node. */
  readonly skipped: readonly string[];
}

/** A routing rule, and whether a call meets its conditions. */
export interface RuleOutcome extends ListedRule {
  /** True if it does. Its percentages or an earlier rule may still send the call elsewhere. */
  readonly matches: boolean;
}

/** An explanation of a routing decision. */
export interface RouteExplanation {
  /** The service name. */
  readonly service: string;
  /** The id of the balancer that chose. */
  readonly balancer: string;
  /** The node that a call would go to, or undefined if none is available. */
  readonly chosen: string | undefined;
  /** Every node that offers the service, by id. */
  readonly nodes: readonly RouteCandidate[];
  /** Absent if the service has no routing rules, or if a rule's function throws. */
  readonly rules?: RuleExplanation;
}

/** The routing status of one node. */
export interface RouteCandidate extends Partial<Omit<Candidate, "id">> {
  /** The node id. */
  readonly node: string;
  /**
   * `candidate` if the balancer considered the node. Otherwise `spared` (enough other nodes, or
   * nearer ones with capacity), `held back` (draining, or its last ping is unanswered), `not
   * linked`, `failing` (circuit breaker open), `avoided` (dead, unhealthy, zero weight or failed
   * dial), `lacks the method`, `excluded` (by a routing rule) or `unreachable`.
   */
  readonly standing: string;
  /** Why the node gets fewer calls or none. Absent if only its cost determines its share. */
  readonly why?: string | undefined;
  /** The node's health score, 0 to 1. See `HealthStatistics`. */
  readonly quality?: number | undefined;
  /** The calls of this service that this node has sent there since it last discovered it. */
  readonly calls?: number;
  /** The balancer's cost for the node; lower is better. Absent if the balancer has no costs. */
  readonly cost?: number | undefined;
  /** The latency that the balancer predicts for the call, in ms. Absent if it has no prediction. */
  readonly predictedMs?: number;
}

/** Options of {@linkcode Services.serve}. */
export interface ServeOptions {
  /** How long disposal waits for in-flight calls, in ms. Default: the plugin's `drainTimeout`. */
  readonly drainTimeoutMs?: number;
  /**
   * The permitted callers. Others get `permission_denied` before any handler runs. This node is
   * always permitted. Default: every node. `plugins.policy.callers` can override this.
   */
  readonly allow?: readonly AllowedCaller[];
  /**
   * The per-caller rate limit on this node. Excess calls get `rate_limited` with
   * `details.retryAfterMs`. Default: unlimited. `plugins.services.rates` can override this. Each
   * client of a public gateway counts as a caller, unless the gateway runs on a hyphae.
   */
  readonly rate?: Rate;
  /**
   * How many calls run at once on this node, from all callers: a number for the whole service, or
   * one for each method that has a limit. Further calls go to another server, or wait for a free
   * place for up to half of their timeout. Default: unlimited.
   */
  readonly concurrency?: number | Readonly<Record<string, number | undefined>>;
  /**
   * With `"quorum"`, this node refuses calls unless it can reach a majority of the cluster, so that
   * only one side of a partition serves. A refused call goes to another server, or fails with
   * `no_quorum`. Default: always serve.
   */
  readonly requires?: "quorum";
  /** Runs before each request of a gateway, and before middleware. Only `true` allows it. */
  readonly authorize?: UntypedAuthorize | undefined;
  /**
   * A health check for the service on this node, e.g. a database ping. Return to pass, or throw the
   * reason to fail. It runs immediately and then once a second, and the service gets no calls until
   * it first passes. After two failures the node gets half its share of calls; after three in a row
   * it gets none while other nodes serve (`plugins.services.check`). The signal aborts when the
   * check times out.
   */
  readonly check?: (context: { readonly signal: AbortSignal }) => void | Promise<void>;
}

/** Options of {@linkcode Serving.whenReady}. */
export interface ReadyOptions {
  /**
   * How long to wait: `"5s"`, or milliseconds; 0 only checks. Default 30 s, beyond the time that the
   * node takes to convert the files of an earlier release.
   */
  readonly timeout?: number | string | undefined;
  /** Cancels the wait. */
  readonly signal?: AbortSignal | undefined;
}

/** A service or session type that this node serves until it is disposed of. */
export interface Serving extends AsyncDisposable {
  /**
   * Resolves when this node can answer its calls.
   * @throws `timeout`, with the reason why it cannot; `closed` after disposal, or once the node
   * drains or stops; `aborted`.
   */
  whenReady(options?: ReadyOptions): Promise<void>;
}

/** The optional member by which a provider's registration supports {@linkcode Serving.whenReady}. */
export interface ReadinessProbe {
  /** Returns why calls cannot be answered now, or undefined if they can. It is polled. */
  notReady?(): string | undefined;
}

/** Serves and calls services, for both programs and plugins. */
export interface Services {
  /**
   * Serves a service until disposed. Disposal removes it from the directory and gives in-flight
   * calls time to finish. Other nodes call it only if their policy allows this node to serve it. By
   * default hyphae (client nodes) may not, which the log and health report show.
   * @throws {MycnetError} `duplicate_handler` if this node already serves that name;
   * `invalid_argument` if a method has no handler; `too_large` if this node's services do not fit
   * in its directory record.
   */
  serve<M extends Methods, E extends ErrorSchemas>(
    definition: ServiceDefinition<M, E>,
    handlers: NoInfer<Handlers<ServiceDefinition<M, E>>>,
    options?: ServeOptions,
  ): AsyncDisposable & ReadinessProbe;
  /** Creates a typed client: a plain object with one function per method. */
  client<M extends Methods, E extends ErrorSchemas>(
    definition: ServiceDefinition<M, E>,
    options?: ClientOptions,
  ): Client<ServiceDefinition<M, E>>;
  /**
   * Stops serving other nodes until the process exits; see `Node.drain`. Resolves when in-flight
   * calls are done, or after `limitMs` (default: `plugins.services.drainTimeout`).
   * @param busy other work that may still need this node's services.
   * @param needed keeps the services answering until it settles, even beyond the limit.
   */
  drain(limitMs?: number, busy?: Promise<unknown>, needed?: Promise<unknown>): Promise<void>;
  /** The application's services and session types for which this node has made a typed client. */
  readonly called?: readonly string[];
  /** The default limit of `drain`, in ms. */
  readonly drainTimeoutMs?: number;
  /**
   * Adds middleware to all outgoing and incoming calls, except consensus calls, until disposed. The
   * first one added is the outermost.
   */
  use(middleware: Middleware): Disposable;
  /**
   * Returns the node that a call would be routed to now, or undefined if none serves the service.
   * The balancer counts this as a selection.
   */
  route(service: string, options?: RouteOptions): string | undefined;
  /** Explains where a call would be routed now. Like `route`, it counts as a selection. */
  explain(service: string, options?: RouteOptions): RouteExplanation;
  /**
   * Overrides this node's load balancing for a service, or with undefined for all services without
   * a rule. It takes precedence over the configuration until the process exits or an empty rule
   * clears it. Routing rules are kept unless `rules` is given, and follow the configured ones.
   * @throws {MycnetError} `not_found` if the balancer is not running; `invalid_argument` for a
   * malformed routing rule.
   */
  setRoute(service: string | undefined, rule: RouteRule): void;
  /** Every service in the directory, with the nodes that serve it. */
  list(): readonly ServiceListing[];
  /**
   * Returns the calls, errors and durations of each method that this node serves. A node always
   * supplies this method; it is optional so that older implementations type-check.
   */
  statistics(): readonly MethodStatistics[];
  /** Returns all directory records, including this node's. */
  records(): readonly ServiceRecord[];
  /**
   * Returns the DER certificate chains that signed the directory records, by node and leaf first.
   * Empty if nodes are unauthenticated.
   */
  chains(): ReadonlyMap<string, readonly Uint8Array[]>;
  /**
   * Waits for a service that no node currently serves, e.g. during a restart.
   * With `method`, it waits for a server whose version has that method.
   * @returns true as soon as a node serves it; false after the timeout (in ms), when the signal
   * aborts, or if too many calls are already waiting.
   */
  appears(
    service: string,
    options: {
      readonly timeoutMs: number;
      readonly signal?: AbortSignal;
      readonly method?: string;
    },
  ): Promise<boolean>;
  /** Calls a unary or upload method by name, without types. Rejects with a `CallError`. */
  call(
    service: string,
    method: string,
    input: unknown,
    options?: NamedCallOptions,
  ): Promise<unknown>;
  /**
   * Calls a streaming method by name. Breaking out of the loop cancels the call. `accepted` is
   * called when a server has accepted the call but has no item yet. A session's `subscribe` calls
   * `subscribed` instead, with the sequence number after which its events start.
   *
   * Before that it calls `shareable`, if no middleware on either node has wrapped the stream.
   * Subscriptions with the same `feed` get the same events, so one of them can serve the readers of
   * all. Such a subscription has no timeout, and fails with `unavailable` where another would resume
   * at a new owner, because that owner has to admit each reader.
   *
   * `recheckable` gets a function that asks `authorize` again for the subscription's client, also
   * after this call has ended. That returns undefined if the type has no `authorize`.
   *
   * `described` is for a stream of bytes. It is called before the first chunk if the handler has
   * described a file. `part` then asks for a part of that file.
   */
  stream(
    service: string,
    method: string,
    input: unknown,
    options?: NamedCallOptions & {
      readonly accepted?: () => void;
      readonly described?: (file: FileDescription) => void;
      readonly part?: RangeRequest;
      readonly subscribed?: (after: number) => void;
      readonly shareable?: (feed: string) => void;
      readonly recheckable?: (check: (after: number) => Promise<void> | undefined) => void;
    },
  ): AsyncIterable<unknown>;
}

/** The capability token of {@linkcode Services}. */
export const services: Capability<Services> = capability("services");

/** Emitted when an attempt fails and the call is retried on another node. */
export const callRetried: Topic<{
  readonly service: string;
  readonly method: string;
  readonly node: string;
  readonly code: string;
}> = topic("services.call_retried");

// Balancers choose among the nodes that can serve a call.

/** A node that could serve a call, with the inputs of its cost (`@mycnet/protocols/balancing`). */
export interface Candidate {
  /** The node id. */
  readonly id: string;
  /** The health of the links to the node, as seen from this node. */
  readonly health: HealthStatus;
  /** Round-trip time of its best link in ms, where known. */
  readonly roundTripMs: number | undefined;
  /** This node's in-flight calls of the service there. Streams count only for their own method. */
  readonly inFlight: number;
  /** The moving average of the method's response time there, in ms; 0 if unknown. */
  readonly latencyMs: number;
  /** The load in the node's last response, 0 (idle) to 1 (full). It resets to 0 after 10 s. */
  readonly load: number;
  /** 1 for the same rack or an unknown location, 2 for the same datacenter, otherwise 4. */
  readonly distance: number;
  /** The recently observed throughput of its links in bytes per second; 0 if unknown. */
  readonly bandwidth: number;
  /**
   * The weight from `plugins.services.weights`, normalized so that the heaviest candidate has 1.
   * Always above 0.
   */
  readonly weight: number;
  /**
   * The same as `weight` where weights are configured. Otherwise `weight` scaled by
   * `node.capacity.cpus`, again with 1 for the heaviest candidate.
   */
  readonly capacityWeight?: number;
  /**
   * The share of the method's recent calls there that ended with any error, declared ones included,
   * 0 to 1. A node that fails fast has few calls in flight, and must not be preferred for that.
   */
  readonly errorRate?: number;
  /** The trust level from its certificate, 0 to 100: the `trust` tag, or else by node type. */
  readonly trust?: number;
  /** The node's self-reported datacenter. */
  readonly datacenter?: string;
  /** The node's self-reported rack. */
  readonly rack?: string;
}

/** The call that is being routed. */
export interface Selection {
  /** The service name. */
  readonly subject: string;
  /** Under routing rules, identifies the service and the group of nodes. Keep state by it. */
  readonly group?: string;
  /** The method name. Absent if any method will do. */
  readonly method?: string;
  /** The key that groups related calls on one node. */
  readonly affinity?: string;
  /**
   * True for a hedge, or a retry after a server's error, of a call with an `affinity`. The key's
   * node is left out of this attempt only, and keeps the key.
   */
  readonly keepsAffinity?: boolean;
  /** The call's priority. Absent means `normal`. */
  readonly priority?: Priority;
  /** The call's fencing token. */
  readonly fencingEpoch?: number;
  /** The size of the encoded input. Set only for calls that the balancer's `observeAttempt` sees. */
  readonly inputBytes?: number;
}

/** A load balancing strategy. It must be synchronous and cheap, and need no durable state. */
export interface Balancer {
  /** The instance id of the plugin. */
  readonly id: string;
  /**
   * Returns the index of the chosen candidate. `candidates` is non-empty and sorted by id. Less
   * healthy, recently failed or more distant nodes are included only if the others are full. If
   * this throws or returns an invalid index, the `adaptive` balancer chooses.
   */
  select(candidates: readonly Candidate[], selection: Selection): number;
  /**
   * Selects the candidate set: the nodes that this node keeps links to, or all servers, so that
   * every client makes the same choice. Default `"linked"`.
   */
  among?(selection: Selection): "all" | "linked";
  /** Returns a candidate's cost, shown in routing explanations. Lower is better. */
  cost?(candidate: Candidate, selection: Selection): number;
  /**
   * Called right after `select` has chosen a candidate for a call. The returned function is called
   * once, with the attempt's outcome. Streams, uploads and calls with only one candidate are not
   * observed.
   */
  observeAttempt?(
    candidate: Candidate,
    selection: Selection,
  ): ((outcome: AttemptOutcome) => void) | undefined;
  /** Returns a candidate's predicted latency in ms, if known. Shown in routing explanations. */
  predictLatency?(candidate: Candidate, selection: Selection): number | undefined;
}

/** The outcome of one attempt of a call, for {@linkcode Balancer.observeAttempt}. */
export interface AttemptOutcome {
  /**
   * `failed` for `internal`, `unavailable`, `overloaded`, `rate_limited` and the method's own
   * timeout. Any other end without a result is `inconclusive`, such as a declared error, a lost
   * link or a cancellation.
   */
  readonly status: "answered" | "failed" | "inconclusive";
  /** The time since the candidate was chosen, in ms. */
  readonly tookMs: number;
}

/** The capability token of {@linkcode Balancer}. A node may have several, chosen by instance id. */
export const balancer: Capability<Balancer> = capability("balancer");
