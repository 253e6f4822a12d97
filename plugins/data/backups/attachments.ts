/** The files that the schedule saves beside each backup: the Raft state, and each memory region. */
import { hashText } from "@mycnet/protocols/balancing";
import { errorFields, removedMemoriesKey, retry, textOf } from "../../../core/mod.ts";
import { tryDecode } from "../../shared/encoding/decoding.ts";
import { missingPlugin } from "../../shared/node/missing_plugin.ts";
import type { Destination } from "./destination.ts";
import type { BackupDependencies } from "./run.ts";

const memoryTable = "memory";
/** A region cannot be saved while it fails over. */
const retries = { initial: 2000, cap: 10_000, least: 0.5 };
const maxAttempts = 3;

/** One such file. */
interface Attachment {
  /** What it holds, such as `the region "scores"`. */
  readonly label: string;
  /** Follows the name of the backup, after a dot. */
  readonly extension: string;
  read(): AsyncIterable<Uint8Array>;
}

/** A file that could not be saved. */
export interface OmittedFile {
  readonly label: string;
  readonly reason: string;
}

/** Saves the files of a backup. One that fails does not keep the others from being saved. */
export async function saveAttachments(
  dependencies: BackupDependencies,
  destination: Destination,
  backup: string,
  signal: AbortSignal,
): Promise<OmittedFile[]> {
  const { host } = dependencies;
  const shouldRetry = (_error: unknown, failures: number): boolean => failures < maxAttempts;
  const omitted: OmittedFile[] = [];
  for (const { label, extension, read } of await listAttachments(dependencies, signal)) {
    try {
      const save = () => destination.save(`${backup}.${extension}`, read(), signal);
      await retry({ host, backoff: retries, signal, shouldRetry }, save);
    } catch (error) {
      signal.throwIfAborted();
      host.log.warn("The backup lacks a file.", { file: label, ...errorFields(error) });
      omitted.push({ label, reason: textOf(error) });
    }
  }
  return omitted;
}

async function listAttachments(
  dependencies: BackupDependencies,
  signal: AbortSignal,
): Promise<Attachment[]> {
  const ofRaft = [...dependencies.raftBackups].map((read) => (
    { label: "the Raft state", extension: "raft", read }
  ));
  const ofRegions = (await listRegions(dependencies, signal)).map((name) => ({
    label: `the region ${JSON.stringify(name)}`,
    extension: `${fileNameOf(name)}.region`,
    read: () => readRegion(dependencies, name, signal),
  }));
  return [...ofRaft, ...ofRegions];
}

/** The records name the regions even if this node does not run their plugin. */
async function listRegions({ engine }: BackupDependencies, signal: AbortSignal): Promise<string[]> {
  const { entries } = await engine.read(memoryTable, { signal });
  return entries
    .filter((it) => it.key !== removedMemoriesKey && Object(tryDecode(it.value)).kind === "region")
    .map((it) => it.key);
}

async function* readRegion(
  { memories: [memories] }: BackupDependencies,
  name: string,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  if (memories === undefined) {
    throw missingPlugin("replication", "the node that takes backups lacks the replication plugin");
  }
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
  const saved = memories.saveRegion(name, writable, { signal });
  // A save that fails before its first byte leaves the stream open.
  saved.catch((error) => writable.abort(error)).catch(() => {});
  yield* readable;
  await saved;
}

/** A region's name may have any characters, and be too long for a file. */
function fileNameOf(region: string): string {
  if (/^[a-z0-9_-]{1,64}$/.test(region)) return region;
  const readable = region.toLowerCase().replace(/[^a-z0-9_-]/g, "_").slice(0, 64);
  return `${readable}.${hashText(region).toString(16)}`;
}
