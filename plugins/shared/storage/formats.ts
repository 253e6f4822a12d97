/**
 * The versions of all stored formats, and the check that refuses a newer one.
 *
 * Check the version before parsing or writing anything else: a newer file may have any layout, and
 * must not be mistaken for a damaged one. plugins/shared/storage/README.md says where each format
 * keeps its version.
 */
import {
  codeOf,
  type Databases,
  type HealthReport,
  type Logger,
  MycnetError,
} from "../../../core/mod.ts";

/** The version of each format that this release writes. */
export const formatVersions = {
  "cluster.json": 1,
  "node.json": 1,
  "removed.json": 1,
  "gossip.keyring": 1,
  "root.json": 1,
  "gossip.json": 1,
  "zone.json": 1,
  "spores": 1,
  "journal": 1,
  "snapshot": 2,
  "shard journal": 9,
  "shard layout": 1,
  "delivery.db": 5,
  "issued.db": 1,
  "invitations.db": 1,
  "sessions.db": 2,
  "failover report": 1,
  "seed file": 1,
  "transaction record": 2,
  "prepared sessions": 1,
  "session indexes": 3,
  "session history": 1,
  "encrypted data": 1,
  "routing rules": 1,
  "cluster backup": 1,
  "saved region": 1,
  "disk label": 1,
  "guest record": 1,
  "workflow runs": 2,
} as const;

/** The name of a stored format. */
export type Format = keyof typeof formatVersions;

/** Formats whose first versions were never released, and cannot be read. */
const oldestVersions: Partial<Record<Format, number>> = { snapshot: 2 };

/**
 * Refuses data that a newer release wrote. Data without a version counts as version 1.
 * @param place the file's path or URL, for the error message.
 * @throws `format_too_new`.
 */
export function checkFormat(format: Format, place: string, found: unknown): void {
  const newest: number = formatVersions[format];
  if (typeof found !== "number" || !(found > newest)) return;
  const oldest = oldestVersions[format] ?? 1;
  const known = oldest === newest ? `version ${newest}` : `versions ${oldest} to ${newest}`;
  throw new MycnetError(
    "format_too_new",
    `${place} has format version ${found}, but this release of mycnet reads only ${known}`,
  );
}

/** Whether an error came from {@linkcode checkFormat}. */
export function isFormatTooNew(error: unknown): error is MycnetError {
  return codeOf(error) === "format_too_new";
}

/**
 * Reads the version from a four-byte magic such as `MYJ1`: three letters and a digit.
 * @returns undefined if the bytes do not start with such a magic.
 */
export function versionInMagic(letters: string, bytes: Uint8Array): number | undefined {
  const magic = String.fromCharCode(...bytes.subarray(0, 4));
  return magic.startsWith(letters) && /^...\d$/.test(magic) ? Number(magic[3]) : undefined;
}

/**
 * Checks at startup a database that is otherwise opened on first use.
 * @returns degraded health, which is also logged, if a newer release wrote it.
 */
export function checkDatabaseFormat(databases: Databases, name: Format, log: Logger): HealthReport {
  try {
    if (databases.exists(name)) databases.open(name)[Symbol.dispose]();
  } catch (error) {
    // Other failures are reported on first use.
    if (isFormatTooNew(error)) {
      const { message, remedy } = error;
      log.error("A database was written by a newer release", { error: message, remedy });
      return { status: "degraded", reason: message };
    }
  }
  return { status: "healthy" };
}
