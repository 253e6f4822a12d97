/**
 * The requests about single keys of a consumer, which is a reader of the change feed.
 *
 * - A key is set aside if its changes keep failing, as in a dead letter queue. The consumer skips
 *   them, and retries with the key's current state.
 * - A redelivery also sends a key's current state. It repairs what a replaced node may have written
 *   late, over the work of its successor.
 */

/** The most keys that a consumer sets aside in one shard. */
export const maxSetAside = 100;
/** The most characters that are stored of a reason. */
export const maxReasonLength = 300;

/** A key whose changes a consumer skips until a retry succeeds. */
export interface SetAsideKey {
  readonly key: string;
  readonly reason: string;
}

/** The current state of a session, for a retry or a redelivery. */
export interface CurrentSession {
  readonly key: string;
  /** Undefined if it does not exist. */
  readonly record?: Uint8Array | undefined;
  /**
   * The id of the redelivery that it answers. Undefined for the retry of a key that is set aside.
   */
  readonly redelivery?: string | undefined;
}

/** The requests, by name. */
export interface ConsumerRequests {
  /** Queues redeliveries of keys, if the node with `epoch` has been replaced. */
  redeliver(input: { name: string; epoch: number; keys: readonly string[] }): void;
  /** Asks a consumer to set a key aside. */
  setAside(input: { name: string; key: string }): void;
  keysSetAside(input: { name: string }): readonly SetAsideKey[];
}
