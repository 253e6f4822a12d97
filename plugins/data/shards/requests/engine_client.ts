/** Sends requests to the engines of one type. */
import {
  type ChangesInput,
  changesMethod,
  type SessionCallOptions,
  type SessionEvent,
  type Sessions,
  type SubscribeInput,
} from "../../../../core/mod.ts";
import { keyInShard, type PlacedType } from "../../../shared/shards/placement.ts";
import type { RequestAnswer, RequestInput } from "./type_shards.ts";

/** How long a request is tried by default, in ms. */
export const requestMs = 30_000;

/** Returns the client of a session, for one of a type's keys. */
export type OpenSession = Sessions["session"];

/** A request is sent again after each failover, until its timeout. `type.labelCall` names it in errors. */
export class EngineClient<Requests> {
  readonly type: PlacedType;
  readonly #openSession: OpenSession;
  /** By request: the type reduced to that one method, since opening a client binds every method. */
  readonly #narrowTypes = new Map<string, PlacedType>();

  constructor(type: PlacedType, openSession: OpenSession) {
    this.type = type;
    this.#openSession = openSession;
  }

  /** Asks the shard of a key. */
  ask<Name extends keyof Requests & string>(
    key: string,
    request: Name,
    input: RequestInput<Requests[Name]>,
    options?: SessionCallOptions,
  ): Promise<RequestAnswer<Requests[Name]>> {
    const send = this.#openSession(this.#narrowType(request), key)[request] as (
      input: unknown,
      options: SessionCallOptions,
    ) => Promise<RequestAnswer<Requests[Name]>>;
    return send(input, { timeout: requestMs, ...options });
  }

  /** Follows the events of a key, for a type that has them. See `SessionClient.subscribe`. */
  subscribe(
    key: string,
    after: number,
    signal?: AbortSignal,
  ): AsyncIterableIterator<SessionEvent<unknown>> {
    const subscribe = this.#openSession(this.type, key).subscribe as (
      input: SubscribeInput,
      options: SessionCallOptions,
    ) => unknown;
    return subscribe({ after }, { signal }) as AsyncIterableIterator<SessionEvent<unknown>>;
  }

  /** Returns the notices of a watch, for a type that has `changesMethod`. */
  changes(key: string, input: ChangesInput, signal: AbortSignal): AsyncIterable<unknown> {
    const open = this.#openSession(this.#narrowType(changesMethod), key)[changesMethod] as (
      input: ChangesInput,
      options: SessionCallOptions,
    ) => unknown;
    return open(input, { signal }) as AsyncIterable<unknown>;
  }

  /**
   * Asks every shard, and returns the answers in the order of the shards.
   * @param keys one key in each shard. Pass them if the definition's number of shards may be wrong.
   */
  async askAll<Name extends keyof Requests & string>(
    request: Name,
    input: RequestInput<Requests[Name]>,
    options?: SessionCallOptions,
    keys: readonly string[] = keyOfEachShard(this.type.session.shards!),
  ): Promise<RequestAnswer<Requests[Name]>[]> {
    return await Promise.all(keys.map((key) => this.ask(key, request, input, options)));
  }

  #narrowType(request: string): PlacedType {
    const { type } = this;
    return this.#narrowTypes.getOrInsertComputed(
      request,
      () => ({ ...type, methods: { [request]: type.methods[request] } }),
    );
  }
}

function keyOfEachShard(count: number): string[] {
  return Array.from({ length: count }, (_, shard) => keyInShard("@shard", shard, count));
}
