/**
 * The names of a log's files. Dropping or resharding a log starts a new generation of its shards,
 * and each generation has its own `<name>` (see `journalName`).
 *
 * - `<name>.parked` holds the log's writes while the log is outside the shared journal (parked.ts).
 *   If it exists, it overrides the journal.
 * - `<name>-00000000.journal` is the marker. It shows that this node has a copy of the log, so that
 *   the shared journal need not be read to find out.
 * - `<name>.layout` names the shards after a resharding (layout_file.ts).
 */
import { hashText } from "@mycnet/protocols/balancing";
import type { Store } from "../../../../core/mod.ts";
import { GroupWriter } from "../../../shared/journal/group.ts";
import { damagedPrefix, keepDamaged } from "../../../shared/storage/damaged_files.ts";

/** The name of the journal that all logs of a host share. */
export const sharedName = "shards";

/**
 * The version of markers and parked files. It is never raised, so these files never prevent a
 * rollback. The version of the shared journal is what keeps an older release out.
 */
export const logFileVersion = 3;

/**
 * Returns the base name of a generation's files. It is in lower case, so a hash keeps "Cart" and
 * "cart" apart.
 */
export function journalName(log: string, generation: number, isResharded = false): string {
  const suffix = generation === 0 ? "" : `.${isResharded ? "r" : "g"}${generation}`;
  return `shards-${log.toLowerCase()}-${hashText(log).toString(16)}${suffix}`;
}

/** Returns the file that says that this node has a copy of a log. */
export function markerFile(name: string): string {
  return `${name}-00000000.journal`;
}

/** Returns the file that holds a log's writes while the log is outside the shared journal. */
export function parkedFile(name: string): string {
  return `${name}.parked`;
}

/** Durably creates a log's marker. After a failure it may exist. */
export function writeMarker(store: Store, name: string): Promise<void> {
  const group = new GroupWriter().add(Uint8Array.of(logFileVersion));
  return store.write(markerFile(name), group.finish(0n, 0));
}

/** Matches the segments of a journal, `<name>-<8 digits>.journal`, but not the marker, number 0. */
export function segmentPattern(name: string): RegExp {
  return new RegExp(`^${name.replaceAll(".", "\\.")}-(?!0{8})\\d{8}\\.journal$`);
}

/**
 * Moves a damaged journal away, and returns where to. The oldest segment goes first, so a crash
 * leaves no start of the journal that looks like all of it.
 */
export function keepDamagedJournal(store: Store, name: string): Promise<string[]> {
  return keepDamaged(store, segmentPattern(name));
}

/** Removes what was kept of a damaged journal. */
export async function removeDamagedJournal(store: Store, name: string): Promise<void> {
  const pattern = segmentPattern(damagedPrefix + name);
  for (const file of await store.list()) if (pattern.test(file)) await store.remove(file);
}

/** A file of some log. The log's name cannot be recovered from the file's, so use `isOf`. */
export interface JournalFile {
  readonly name: string;
  readonly generation: number;
  /** True if resharding has made its generation. */
  readonly isResharded: boolean;
  isOf(log: string): boolean;
}

/** Matches `[damaged-]<base>[.g<generation> or .r<generation>]<ending>`. See `journalName`. */
const logFilePattern = new RegExp(
  "^(?:damaged-)?(?<base>shards-.+?)" +
    String.raw`(?:\.(?<kind>[gr])(?<generation>\d+))?` +
    String.raw`(?:-\d{8}\.journal|\.last|\.lock|\.parked|\.layout)$`,
);

/** Lists the files of all logs, including those that were kept as damaged. */
export async function journalFiles(store: Store): Promise<JournalFile[]> {
  return (await store.list()).flatMap((name) => {
    const parts = logFilePattern.exec(name)?.groups;
    if (parts === undefined) return [];
    return {
      name,
      generation: Number(parts.generation ?? 0),
      isResharded: parts.kind === "r",
      isOf: (log: string) => parts.base === journalName(log, 0),
    };
  });
}

/** Returns the latest generation that has a file here and that no resharding has made, or 0. */
export async function latestGeneration(store: Store, log: string): Promise<number> {
  const files = (await journalFiles(store)).filter((it) => it.isOf(log) && !it.isResharded);
  return Math.max(0, ...files.map((it) => it.generation));
}
