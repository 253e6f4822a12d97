/**
 * Reads the unfinished runs of a backup with their steps, in bounded memory.
 *
 * A shard's rows are in the order of their keys, so all its runs come before their steps, and the
 * steps of one run are together. Runs are held until their steps arrive. Those that do not fit are
 * left to another pass over the file, so that no decrypted row has to be written to a disk.
 */
import { decode } from "@mycnet/protocols/codec";
import type { Host } from "../../../../core/mod.ts";
import { type BackupFile, blockReader } from "../../../shared/backup/source.ts";
import { checkFormat } from "../../../shared/storage/formats.ts";
import { runLayout, stepLayout } from "../state/layouts.ts";
import type { Meta } from "../state/store.ts";
import { isFinished, type RunRecord, type StepRecord } from "../state/records.ts";

/** The memory for the runs of one pass, and what a run takes beside its row, in bytes. */
const passBytes = 64 * 1024 * 1024;
const bytesPerRun = 400;

/** An unfinished run of a backup. */
export interface BackupRun {
  readonly workflow: string;
  readonly record: RunRecord;
  /** In the order of their indexes. */
  readonly steps: StepRecord[];
  /** The time of the backup. */
  readonly takenAt: number;
}

/** Yields each unfinished run of these workflows once. @throws as `readBlocks`; `conflict`. */
export async function* unfinishedRuns(
  host: Pick<Host, "randomBytes">,
  file: BackupFile,
  workflows: ReadonlySet<string>,
  limitBytes = passBytes,
): AsyncGenerator<BackupRun> {
  const read = blockReader(host, file);
  let from: number | undefined = 0;
  while (from !== undefined) {
    const pass: Pass = new Pass(from, limitBytes);
    for await (const block of read()) {
      if (block.kind === "header") pass.takenAt = block.takenAt;
      if (block.kind !== "sessions" || !workflows.has(block.type)) continue;
      for (const [key, _stateVersion, state] of block.sessions) {
        const run = pass.add(block.type, key, state);
        if (run !== undefined) yield run;
      }
    }
    yield* pass.finish();
    from = pass.next;
  }
}

/** One reading of the file. */
class Pass {
  takenAt = 0;
  /** The position of the first unfinished run that did not fit. */
  next: number | undefined;
  readonly #from: number;
  readonly #limitBytes: number;
  /** The rows of the runs whose steps are still to come, by `<workflow>/<group>/<number>`. */
  readonly #pending = new Map<string, Uint8Array>();
  /**
   * The run whose steps are arriving, by `<workflow>/<group>`. The blocks of the shards are
   * interleaved.
   */
  readonly #current = new Map<string, BackupRun>();
  #pendingBytes = 0;
  /** The number of unfinished runs that this pass has seen, including those that it has skipped. */
  #position = 0;

  /** @param from the number of unfinished runs that earlier passes have taken. */
  constructor(from: number, limitBytes: number) {
    this.#from = from;
    this.#limitBytes = limitBytes;
  }

  /** Takes a row. Returns the shard's previous run if this row is the first step of another. */
  add(workflow: string, key: string, row: Uint8Array): BackupRun | undefined {
    const [group, table, rest] = key.split("/", 3);
    const shard = `${workflow}/${group}`;
    if (table === "meta") checkFormat("workflow runs", workflow, (decode(row) as Meta).format);
    if (table === "run") this.#addRun(shard, row);
    if (table !== "step") return undefined;
    const number = parseInt(rest); // A step's key ends with `<run's number>.<index>`.
    const previous = this.#current.get(shard);
    if (previous?.record.number === number) {
      previous.steps.push(stepOf(row));
      return undefined;
    }
    const run = this.#takePending(`${shard}/${number}`);
    run?.steps.push(stepOf(row));
    // The steps of a finished run, or of one for another pass, are ignored.
    if (run === undefined) this.#current.delete(shard);
    else this.#current.set(shard, run);
    return previous && sorted(previous);
  }

  /** Yields the last run of each shard, and those without steps. */
  *finish(): Generator<BackupRun> {
    for (const run of this.#current.values()) yield sorted(run);
    for (const key of this.#pending.keys()) yield this.#takePending(key)!;
  }

  #addRun(shard: string, row: Uint8Array): void {
    if (this.next !== undefined) return;
    const record = runOf(row);
    if (isFinished(record)) return;
    const position = this.#position;
    this.#position++;
    if (position < this.#from) return;
    if (this.#pendingBytes >= this.#limitBytes) {
      this.next = position;
      return;
    }
    // A view would keep its whole block in memory.
    this.#pending.set(`${shard}/${record.number}`, Uint8Array.from(row));
    this.#pendingBytes += row.length + bytesPerRun;
  }

  #takePending(key: string): BackupRun | undefined {
    const row = this.#pending.get(key);
    if (row === undefined) return undefined;
    this.#pending.delete(key);
    this.#pendingBytes -= row.length + bytesPerRun;
    const [workflow] = key.split("/");
    return { workflow, record: runOf(row), steps: [], takenAt: this.takenAt };
  }
}

function runOf(row: Uint8Array): RunRecord {
  return runLayout.unpack(decode(row) as unknown[]) as RunRecord;
}

function stepOf(row: Uint8Array): StepRecord {
  return stepLayout.unpack(decode(row) as unknown[]) as StepRecord;
}

/** The keys have the indexes in decimal, so 10 comes before 2. */
function sorted(run: BackupRun): BackupRun {
  run.steps.sort((a, b) => a.index - b.index);
  return run;
}
