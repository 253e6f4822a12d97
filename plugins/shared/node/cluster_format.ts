/**
 * The cluster's format: the newest release whose data every voter and shard host must understand.
 *
 * It is one record in the coordination store, which a new cluster starts with and
 * `mycnet upgrade finalize` raises. Until then, nodes write only what the previous release reads.
 * A format below that release's is raised automatically, so features never check for one.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { type Capability, capability, MycnetError } from "../../../core/mod.ts";
import { currentRelease } from "./release.ts";

/** The table and key of the record. */
export const formatRecord = { table: "mycnet.format", key: "format" } as const;

/** The format of a cluster without the record. */
export const baseFormat = 3;

/** The oldest format in which this release hosts shards: that of the previous release. */
export const oldestFormat: number = currentRelease - 1;

/** Returns the record's value for a format, by default that of this release. */
export function encodeFormat(format: number = currentRelease): Uint8Array {
  return encode({ format });
}

/** Returns the format that the record names. */
export function decodeFormat(value: Uint8Array | undefined): number {
  try {
    const { format } = decode(value!) as { format: number };
    return Number.isSafeInteger(format) ? Math.max(format, baseFormat) : baseFormat;
  } catch {
    return baseFormat;
  }
}

/** Whether a node is too old to vote or to host shards. The base format excludes no release. */
export function isOutdated(release: number | undefined, format: number): boolean {
  return format > baseFormat && release !== undefined && release < format;
}

/** Returns the error for a feature whose format is still off. */
export function notFinalized(format: number, feature: string): MycnetError {
  const message = `${feature} needs the formats of release ${format}, ` +
    "which are off until you run `mycnet upgrade finalize`";
  return new MycnetError("not_finalized", message);
}

/** The status of an upgrade. */
export interface UpgradeStatus {
  /** The release of the node that answers. */
  readonly release: number;
  /** The cluster's format. */
  readonly format: number;
  /** True if the formats of this node's release are on. */
  readonly finalized: boolean;
}

/** A node that keeps an upgrade from being finalized. */
export interface UpgradeBlocker {
  readonly node: string;
  readonly role: "raft" | "shards";
  /** Its older release. Absent if it cannot be reached. */
  readonly release?: number;
}

/** The switch for new formats. */
export interface Upgrade {
  /** @throws `no_quorum`. */
  status(): Promise<UpgradeStatus>;
  /** Lists the nodes because of which `finalize` would refuse. @throws `no_quorum`. */
  blockers(): Promise<UpgradeBlocker[]>;
  /**
   * Turns on the formats of this release for good. Does nothing if they are on.
   * @throws `conflict` while a voter or shard host is older or unreachable; `no_quorum`.
   */
  finalize(): Promise<UpgradeStatus>;
  /**
   * Starts raising a format that is below {@linkcode oldestFormat} to that one. Full nodes do so by
   * themselves, but a cluster on etcd may have none.
   */
  raise(): void;
  /**
   * Call this before a feature writes anything that releases before `format` would misread.
   * @throws `not_finalized`, naming the feature and the command; `no_quorum`.
   */
  require(format: number, feature: string): Promise<void>;
}

/** The capability token of {@linkcode Upgrade}. */
export const upgrade: Capability<Upgrade> = capability("mycnet.upgrade");
