/** Checks a whole backup file, and selects the part of it that a restore is asked for. */
import type { BackupSummary, RestoreOptions } from "../../core/contracts/backups.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { didYouMean } from "../../core/kernel/nearest.ts";
import type { RecordsBlock, SessionImage } from "../shared/backup/blocks.ts";
import type { FileBlock } from "../shared/backup/file.ts";
import { summarize } from "../shared/backup/summary.ts";

/** The selected part of a file. */
export interface RestorePlan {
  readonly summary: BackupSummary;
  /** The tables of the primary tier. */
  readonly tables: readonly string[];
  /** The latent stores, which every node holds in memory anyway. */
  readonly latent: readonly RecordsBlock[];
  /** See `SessionsBlock.lastEvent`, by type. */
  readonly lastEvents: ReadonlyMap<string, number>;
  /** The session, if only one is restored. */
  readonly image?: SessionImage | undefined;
}

/** @throws `invalid_argument` for options that do not go together. */
export function checkSelection({ types, key, paused }: RestoreOptions): void {
  const problem = types?.length === 0
    ? "types: name at least one, or leave it out to restore everything"
    : key !== undefined && types?.length !== 1
    ? "key: needs exactly one type"
    : key !== undefined && paused
    ? "paused: applies to whole types, so it cannot go with a key"
    : undefined;
  if (problem !== undefined) throw new MycnetError("invalid_argument", problem);
}

/** @throws as `readBlocks`; `not_found` if the file lacks a type or the key. */
export async function planRestore(
  blocks: AsyncIterable<FileBlock>,
  { types, key, signal }: RestoreOptions,
): Promise<RestorePlan> {
  const tables = new Set<string>();
  const latent: RecordsBlock[] = [];
  const lastEvents = new Map<string, number>();
  let image: SessionImage | undefined;
  const whole = await summarize(blocks, (block) => {
    signal?.throwIfAborted();
    if (block.kind === "records") {
      if (block.tier === "latent") latent.push(block);
      else tables.add(block.table);
    } else if (block.kind === "sessions") {
      lastEvents.set(block.type, Math.max(block.lastEvent, lastEvents.get(block.type) ?? 0));
      if (block.type === types?.[0]) image ??= block.sessions.find((it) => it[0] === key);
    }
  });
  if (types === undefined) return { summary: whole, tables: [...tables], latent, lastEvents };
  const names = whole.types.map((it) => it.name);
  const missing = types.find((it) => !names.includes(it));
  if (missing !== undefined) throw lacks(`type "${missing}"${didYouMean(missing, names)}`);
  if (key !== undefined && !image) throw lacks(`session ${JSON.stringify(key)} of "${types[0]}"`);
  const selected = whole.types.filter((it) => types.includes(it.name))
    .map((it) => image ? { ...it, sessions: 1 } : it);
  const summary = { ...whole, types: selected, stores: [], cronJobs: 0, routingRules: 0 };
  return { summary, tables: [], latent: [], lastEvents, image };
}

function lacks(what: string): MycnetError {
  return new MycnetError("not_found", `the backup has no ${what}`, {
    remedy:
      "Nothing was changed. `mycnet backup verify` and `mycnet backup export` show what it has.",
  });
}
