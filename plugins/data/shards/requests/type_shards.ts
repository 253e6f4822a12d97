/**
 * The interfaces of the client of a type's shards, which client.ts implements.
 *
 * A feature declares each of its requests as a method of an interface, `Requests`. A `ShardAsker`
 * gets an answer from each shard, and a `HostAsker` one from each host for all its shards. The
 * `ask...` methods go to primaries or to named hosts, and the `read...` methods to any in-sync
 * copy.
 */
import type { LogRoutes } from "../../../../core/mod.ts";
import type { LayoutRoutes } from "../../../shared/shards/layout.ts";
import type { AdmittedQuery } from "../queries/query_admission.ts";
import type { HostFacts, ShardRequests } from "./requests.ts";

/** The input of a request. */
export type RequestInput<Method> = Method extends (input: infer Input) => unknown ? Input : never;
/** The answer to a request. */
export type RequestAnswer<Method> = Method extends (input: never) => infer Answer ? Answer : never;

/** Sends requests that each shard answers by itself. */
export interface ShardAsker<Requests> {
  /**
   * Asks a shard's primary, and retries across failovers and moves.
   * @throws `unavailable` after the timeout; `not_found` for a log that is no session type.
   */
  ask<R extends keyof Requests>(
    shard: number,
    request: R,
    input: RequestInput<Requests[R]>,
  ): Promise<RequestAnswer<Requests[R]>>;
  /** Like `ask`, for a read that any in-sync copy can answer. It tries the nearest first. */
  read<R extends keyof Requests>(
    shard: number,
    request: R,
    input: RequestInput<Requests[R]>,
  ): Promise<RequestAnswer<Requests[R]>>;
  /** Like `ask`, for every shard. */
  askAll<R extends keyof Requests>(
    request: R,
    input: RequestInput<Requests[R]>,
  ): Promise<RequestAnswer<Requests[R]>[]>;
  /** Asks all shards at the same moment, without retries. */
  askAllOnce<R extends keyof Requests>(
    request: R,
    input: RequestInput<Requests[R]>,
  ): Promise<RequestAnswer<Requests[R]>[]>;
}

/** What one host has answered for some shards. */
export interface HostAnswer<T> {
  readonly node: string;
  readonly shards: readonly number[];
  readonly result: T;
}

/** Sends requests that a host answers once, for all the named shards that it leads. */
export interface HostAsker<Requests> {
  /**
   * Asks the primaries of some shards, each host once, and returns the answers of the hosts. Every
   * shard is part of exactly one answer, also during a move.
   * @param inputFor returns the input for the shards of one host.
   * @throws `unavailable` after the timeout, until which failures are retried.
   */
  askHosts<R extends keyof Requests>(
    shards: readonly number[],
    request: R,
    inputFor: (shards: readonly number[], node: string) => RequestInput<Requests[R]>,
  ): Promise<HostAnswer<RequestAnswer<Requests[R]>>[]>;
  /**
   * Like `askHosts`, for a read that any in-sync copy can answer. It first tries the nearest host
   * that has all the shards.
   */
  readHosts<R extends keyof Requests>(
    shards: readonly number[],
    request: R,
    inputFor: (shards: readonly number[], node: string) => RequestInput<Requests[R]>,
  ): Promise<HostAnswer<RequestAnswer<Requests[R]>>[]>;
  /** The first step of `readHosts`. Returns undefined if the primaries have to answer. */
  readCopies<R extends keyof Requests>(
    shards: readonly number[],
    request: R,
    input: RequestInput<Requests[R]>,
  ): Promise<HostAnswer<RequestAnswer<Requests[R]>> | undefined>;
  /** Asks one host, once. The request names no shard. */
  askNode<R extends keyof Requests>(
    node: string,
    request: R,
    input: RequestInput<Requests[R]>,
  ): Promise<RequestAnswer<Requests[R]>>;
  /** Like `askNode`, for one host after the other until an answer is not null. */
  askAnyHost<R extends keyof Requests>(
    request: R,
    input: RequestInput<Requests[R]>,
    options: AnyHostOptions,
  ): Promise<NonNullable<RequestAnswer<Requests[R]>>>;
}

/** The options of {@linkcode HostAsker.askAnyHost}. */
export interface AnyHostOptions {
  /** The host to ask first. */
  readonly preferred?: string | undefined;
  /** Returns the error to throw. @param isCertain false if a host has not answered in time. */
  failure(isCertain: boolean): Error;
}

/** The shards of one type. */
export interface TypeShards extends ShardAsker<ShardRequests> {
  readonly type: string;
  /** The `layoutId` of these shards. After resharding, requests to them fail with `unavailable`. */
  readonly layout: number;
  readonly count: number;
  /** The numbers of all shards. */
  readonly all: readonly number[];
  /** Returns the shard of a session's key, or of the group of an engine's row. */
  shardOf(key: string): number;
  readonly isPartitioned: boolean;
  /**
   * Returns the shards that may have keys of a partition. Without a partition, returns all.
   * @throws `conflict` if the type was created without partitions.
   */
  shardsOf(partition: string | undefined): readonly number[];
  ownerOf(shard: number): string | undefined;
  readonly routes: LogRoutes;
  /** Identifies the shards' accepted losses, as far as this node knows. See `lossesOf`. */
  readonly losses: string;
  /** Asks one host, once. @throws `unavailable`. */
  inspect(node: string): Promise<HostFacts>;
}

/** The options of all requests to a type. */
export interface ShardsOptions {
  readonly signal?: AbortSignal | undefined;
  /** How long each request is retried, in ms. Default 30 s. */
  readonly timeoutMs?: number | undefined;
  /** True for a caller that retries by itself. */
  readonly isOnce?: boolean | undefined;
  /**
   * Set for a program's query, which fails early if a host is overloaded. `client` is the gateway's
   * client for whom it asks.
   */
  readonly query?: { readonly client?: string | undefined } | undefined;
  /** The slot of that query on this node. Reads of this node's own copies run within it. */
  readonly admitted?: AdmittedQuery | undefined;
  /** Addresses the new shards of a resharding, instead of those that serve. */
  readonly planned?: LayoutRoutes | undefined;
  /** The admin token on whose behalf this node asks, for the audit log. */
  readonly by?: string | undefined;
}

/** Finds the shards of a type. @throws `not_found` if no node has hosted it. */
export type OpenShards<Shards = TypeShards> = (
  type: string,
  options?: ShardsOptions,
) => Promise<Shards>;

/** Like {@linkcode OpenShards}. Its caller names the `ShardAsker` or `HostAsker` of a feature. */
export type OpenAnyShards = <Askers = unknown>(
  type: string,
  options?: ShardsOptions,
) => Promise<TypeShards & Askers>;
