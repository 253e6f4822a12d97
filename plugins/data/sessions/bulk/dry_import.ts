/** Finds repeated keys in the dry run of an import. The shards cannot, since they store nothing. */
import { crc32 } from "node:zlib";
import type { WriteOutcome } from "./requests.ts";

const maxKeys = 1_000_000;

/** Remembers the first sessions that an import would have written. */
export class DryImport {
  readonly #checksums = new Map<string, number>();
  readonly #overwrite: boolean;

  constructor(overwrite: boolean) {
    this.#overwrite = overwrite;
  }

  /** Notes a session that its shard has accepted, and returns its outcome in a real import. */
  add(
    key: string,
    state: Uint8Array | string,
    outcome: "changed" | "unchanged",
  ): Exclude<WriteOutcome, "conflict"> {
    const checksum = crc32(state);
    const earlier = this.#checksums.get(key);
    if (earlier === undefined) {
      const hasRoom = this.#checksums.size < maxKeys;
      if (outcome === "changed" && hasRoom) this.#checksums.set(key, checksum);
      return outcome;
    }
    if (earlier === checksum) return "unchanged";
    if (!this.#overwrite) {
      return { reason: "the same key came earlier with another state, and overwrite is not set" };
    }
    this.#checksums.set(key, checksum);
    return "changed";
  }
}
