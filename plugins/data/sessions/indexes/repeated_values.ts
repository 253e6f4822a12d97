/**
 * Finds the sessions of a backup that would violate a unique index.
 *
 * A backup may have more values than fit in memory. So they are hashed into buckets. A pass over
 * the backup drops buckets whenever it has too many values, and the next pass starts with those.
 */
import { shardOfKey } from "@mycnet/protocols/replication";
import type { SessionFinding } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { KeyedState } from "../requests/states.ts";
import { entriesOf, isExclusive } from "./entries.ts";
import { specsOf } from "./spec.ts";

const bucketCount = 1024;
const maxNamedKeys = 5;

/** The sessions that have one value. */
interface Owners {
  readonly type: string;
  readonly index: string;
  readonly stateVersion: number;
  readonly keys: string[];
  sessions: number;
}

/** One pass over all sessions. */
export class RepeatedValues {
  readonly #from: number;
  readonly #maxValues: number;
  readonly #buckets: Map<string, Owners>[];
  #size = 0;

  /** @param from the first bucket that no earlier pass has taken. */
  constructor(from: number, maxValues: number) {
    this.#from = from;
    this.#maxValues = maxValues;
    this.#buckets = Array.from({ length: bucketCount - from }, () => new Map());
  }

  /** The next pass, if one is needed. */
  get next(): RepeatedValues | undefined {
    const end = this.#from + this.#buckets.length;
    return end < bucketCount ? new RepeatedValues(end, this.#maxValues) : undefined;
  }

  /** Notes the values of a session's up-to-date state. */
  add(type: SessionType, { key, stateVersion }: KeyedState, state: Uint8Array): void {
    for (const spec of specsOf(type.definition).filter((it) => it.unique)) {
      const [term] = entriesOf(spec, decodeState(state), type.stateVersion).terms;
      if (term === undefined || !isExclusive(term)) continue;
      const id = `${type.name}/${spec.name}/${term}`;
      const bucket = this.#buckets[shardOfKey(id, bucketCount) - this.#from];
      if (bucket === undefined) continue;
      const owners = bucket.get(id);
      if (owners === undefined) {
        bucket.set(id, {
          type: type.name,
          index: spec.name,
          stateVersion,
          keys: [key],
          sessions: 1,
        });
        this.#size++;
      } else {
        owners.sessions++;
        if (owners.keys.length < maxNamedKeys) owners.keys.push(key);
      }
    }
    while (this.#size > this.#maxValues && this.#buckets.length > 1) {
      this.#size -= this.#buckets.pop()!.size;
    }
  }

  /** Yields the findings, once all sessions have been added. */
  *findings(): Generator<SessionFinding> {
    for (const { keys, ...owners } of this.#buckets.values().flatMap((it) => it.values())) {
      if (owners.sessions === 1) continue;
      const named = keys.map((it) => JSON.stringify(it)).join(", ");
      const rest = owners.sessions > keys.length
        ? ` and ${owners.sessions - keys.length} more`
        : "";
      const reason = `${named}${rest} would have the same value in the index "${owners.index}"`;
      yield { ...owners, key: keys[0], outcome: "notUnique", reason };
    }
  }
}
