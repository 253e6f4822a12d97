/** Streams a backup: its header, the stores, and then the shards as of the cut. */
import { onAbort } from "../../../core/mod.ts";
import { blockBytes, packBlock, type PackedBlock } from "../../shared/backup/blocks.ts";
import { kindOf } from "../../shared/backup/contents.ts";
import type { BackupWriter } from "../../shared/backup/file.ts";
import { currentRelease } from "../../shared/node/release.ts";
import { periodToTuple } from "../shared/partial_restores.ts";
import { type ClusterCut, takeCut } from "./cut.ts";
import { noteOwnBackup } from "./own_backups.ts";
import { checkNotInterrupted } from "./restore_progress.ts";
import { type BackupDependencies, type RunOptions, startBackup } from "./run.ts";
import { readUndonePeriods, recordBlocks } from "./tables.ts";
import { CongestionWindow } from "./window.ts";
import { noteManualBackup } from "./last_backup.ts";

/** The number of shards that are read at a time. More would take CPU time from calls. */
const concurrentReads = 3;

interface TakeOptions extends RunOptions {
  readonly isScheduled?: boolean;
  /** Called before the first part, if the file lacks some types. */
  readonly onOmitted?: (types: readonly string[]) => void;
}

/** Yields the parts of a backup file. Progress is first reported before the first part. */
export async function* takeBackup(
  dependencies: BackupDependencies,
  writer: BackupWriter,
  options: TakeOptions,
): AsyncGenerator<Uint8Array> {
  await using run = await startBackup(dependencies, options);
  // A consumer that has cancelled may never resume this generator.
  using _cancelled = onAbort(run.signal, () => void run[Symbol.asyncDispose]());
  await checkNotInterrupted(run);
  await run.spores.loaded;
  const cut = await takeCut(run);
  await noteOwnBackup(run, cut.takenAt);
  const omittedTypes = cut.retired.length > 0 ? cut.retired : undefined;
  if (omittedTypes !== undefined) {
    run.host.log.warn("The backup leaves out session types that no node hosts.", { omittedTypes });
    options.onOmitted?.(omittedTypes);
  }
  const records = recordBlocks(cut.entries, run.spores);
  const engines = await enginesOf(cut);
  const counted = cut.types.filter((it) => kindOf(it.shards.type, engines) === undefined);
  let done = 0;
  let total = 0;
  for (const { shards } of options.onProgress && !cut.isInMemory ? counted : []) {
    // Keys are spread evenly, so one shard gives an estimate.
    total += shards.all.length * await shards.ask(0, "total", { of: "sessions" });
  }
  options.onProgress?.(done, total);
  const { cluster } = run.identity.self;
  const types = cut.types.map((it) => it.shards.type);
  const header = {
    cluster,
    release: currentRelease,
    takenAt: cut.takenAt,
    types,
    ...engines.length > 0 && { engines },
    ...omittedTypes && { omittedTypes },
    emptyStores: run.openedStores.without(records),
    undonePeriods: (await readUndonePeriods(run)).map(periodToTuple),
  };
  yield writer.start;
  yield writer.block(packBlock({ kind: "header", ...header }));
  for (const block of records) yield writer.block(packBlock(block));
  for await (const block of sessionBlocks(cut, new CongestionWindow(run.host))) {
    yield writer.block(block);
    if (kindOf(block.type, engines) === undefined) done += block.sessions;
    options.onProgress?.(done, Math.max(done, total));
  }
  yield writer.end();
  // The schedule records its backup once that is saved.
  if (!options.isScheduled) await noteManualBackup(run, cut.takenAt);
}

/** Returns the types that hold jobs or runs. */
async function enginesOf({ types }: ClusterCut): Promise<string[]> {
  const answers = await Promise.all(types.map((it) => it.shards.ask(0, "hasEngine", null)));
  return types.filter((_, at) => answers[at]).map((it) => it.shards.type);
}

/** Reads the next block of a shard only when the consumer has room for it. */
async function* sessionBlocks(
  { id, types }: ClusterCut,
  window: CongestionWindow,
): AsyncGenerator<PackedBlock & { readonly type: string }> {
  const waiting = types.flatMap(({ shards, committed }) =>
    shards.all.map((shard) => ({ shards, shard, committed: committed[shard] }))
  );
  const read = (source: typeof waiting[number], after: string) => {
    const { shards, shard, committed } = source;
    const input = { ...id, after, committed };
    const block = window.run(blockBytes, () => shards.ask(shard, "read", input));
    block.catch(() => {}); // It is awaited in its turn, unless the backup has ended by then.
    return { source, block };
  };
  const reading = waiting.splice(0, concurrentReads).map((it) => read(it, ""));
  for (let oldest; (oldest = reading.shift()) !== undefined;) {
    const { source } = oldest;
    const block = await oldest.block;
    if (block.next !== undefined) reading.push(read(source, block.next));
    else {
      // If this fails, the shard ends the cut when it finds the lock gone.
      source.shards.ask(source.shard, "endCut", id).catch(() => {});
      if (waiting.length > 0) reading.push(read(waiting.shift()!, ""));
    }
    yield { ...block, type: source.shards.type };
  }
}
