/** Topics: publish and subscribe between the nodes that are running. */
import type { Principal } from "@mycnet/protocols/identity";
import { type Capability, capability } from "../kernel/plugin.ts";
import type { SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { AuthenticatedClient } from "./gateway.ts";
import type { AnySchema, ReadinessProbe } from "./services.ts";

/** A topic, created by `defineTopic`. */
export interface TopicDefinition<Name extends string = string, S extends AnySchema = AnySchema> {
  /** The name with its placeholders, such as `reading.{site}.{device}`. It identifies the topic. */
  readonly name: Name;
  /** The names of the parameters, in the order of their placeholders. */
  readonly params: readonly string[];
  /** The schema of a value. */
  readonly schema: S;
}

/** The parameters of a topic: a string for each placeholder in its name. */
export type TopicParams<Name extends string, Found extends string = never> = string extends Name
  ? Readonly<Record<string, string>>
  : Name extends `${string}{${infer Param}}${infer Rest}` ? TopicParams<Rest, Found | Param>
  : [Found] extends [never] ? Readonly<Record<string, never>>
  : { readonly [Param in Found]: string };

/** What a subscription's handler gets beside the value. */
export interface TopicContext<Name extends string = string> {
  /** The parameters that the value was published with. */
  readonly params: TopicParams<Name>;
  /** The id of the node that published the value. */
  readonly from: Principal["id"];
}

/** A report that a subscription has missed values, or may have. */
export type TopicGap =
  /** The handler was too slow, and the oldest values of its backlog were dropped. */
  | { readonly reason: "backlog"; readonly dropped: number }
  /**
   * Values of this topic from one node may not have arrived, as after a broken link. If this node
   * was cut off from all others, they may be from any, and `from` is the last one that it lost.
   */
  | { readonly reason: "link"; readonly from: string }
  /** A value from one node does not match this subscription's schema, as during a deploy. */
  | { readonly reason: "schema"; readonly from: string };

/** Options of `node.subscribe`. */
export interface TopicSubscribeOptions {
  /** The most values that wait for the handler. They also take at most 16 MiB. Default 10,000. */
  readonly backlog?: number;
  /**
   * Called after values were missed. The next value waits for its result. Default: the node logs a
   * warning.
   */
  readonly onGap?: (gap: TopicGap) => unknown;
}

/** Options of `node.serveTopic`. */
export interface ServeTopicOptions<Name extends string = string, Wildcard extends string = string> {
  /** Runs before a gateway's client subscribes, and again while it does. Only `true` allows it. */
  readonly authorize: (request: {
    readonly client: AuthenticatedClient;
    readonly params: Omit<TopicParams<Name>, Wildcard> & Partial<TopicParams<Name>>;
  }) => boolean | Promise<boolean>;
  /** The parameters that a client may leave out, to get all their values. Default: none. */
  readonly wildcards?: readonly (Wildcard & keyof TopicParams<Name>)[];
  /** The name of the service. Default: the topic's name without its parameters. */
  readonly name?: string;
}

/** A topic's name, followed by its parameters. */
export type TopicSubject = readonly string[];

/** A topic's name, followed by its parameters. Null matches any text. */
export type TopicFilter = readonly (string | null)[];

/** A subscription as the plugin gets it. */
export interface TopicSubscriber extends TopicSubscribeOptions {
  readonly definition: TopicDefinition;
  readonly filter: TopicFilter;
  readonly handler: (value: unknown, context: TopicContext) => unknown;
  /**
   * True if its handler only waits until a gateway's client takes the value. That is no work of this
   * node, so it counts neither for health, nor for a reload or a stop.
   */
  readonly waitsForClient?: boolean;
}

/** Publishes and subscribes, for both programs and plugins. */
export interface Topics {
  /** See `Node.publish`. */
  publish<Name extends string, S extends AnySchema>(
    definition: TopicDefinition<Name, S>,
    params: NoInfer<TopicParams<Name>>,
    value: NoInfer<SchemaInput<S>>,
  ): Promise<void>;
  /** See `Node.subscribe`. A plugin passes the result to `own`. */
  subscribe<Name extends string, S extends AnySchema>(
    definition: TopicDefinition<Name, S>,
    params: NoInfer<Partial<TopicParams<Name>>>,
    handler: NoInfer<(value: SchemaOutput<S>, context: TopicContext<Name>) => unknown>,
    options?: TopicSubscribeOptions,
  ): Promise<AsyncDisposable>;
  /** See `Node.serveTopic`. A plugin passes the result to `own`. */
  serve<Name extends string, Wildcard extends string = never>(
    definition: TopicDefinition<Name>,
    options: ServeTopicOptions<NoInfer<Name>, Wildcard>,
  ): AsyncDisposable & ReadinessProbe;
}

/** The capability token of {@linkcode Topics}. */
export const topics: Capability<Topics> = capability("mycnet.topics");
