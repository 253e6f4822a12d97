/** What the primary of a shard does about single keys of a consumer. */

/** The most keys that a consumer sets aside in one shard. */
export const maxSetAside = 100;
/** The most characters that are stored of a reason. */
export const maxReasonLength = 300;

/** A key whose changes a consumer passes over, until it takes the key's current state. */
export interface SetAsideKey {
  readonly key: string;
  readonly reason: string;
}

/** A session as it is now. */
export interface CurrentSession {
  readonly key: string;
  /** Undefined if it does not exist. */
  readonly record?: Uint8Array | undefined;
  /** The id of the redelivery that it answers. Undefined for the retry of a key that is set aside. */
  readonly redelivery?: string | undefined;
}

/** The requests, by name. */
export interface ConsumerRequests {
  /** Has keys delivered again at their current state, unless `epoch` still runs the consumer. */
  redeliver(input: { name: string; epoch: number; keys: readonly string[] }): void;
  /** Asks a consumer to set a key aside. */
  setAside(input: { name: string; key: string }): void;
  keysSetAside(input: { name: string }): readonly SetAsideKey[];
}
