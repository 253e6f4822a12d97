/**
 * Chooses and persists the generation, which identifies one process run of a node.
 *
 * The generation is the wall-clock time in ms, but always above the node's previous one, so it
 * grows even if the clock is set back. The previous one is stored in the node's folder. A node
 * without a folder, which an unauthenticated node may be, relies on the clock and on what other
 * nodes remember (self.ts).
 *
 * A full or read-only disk does not prevent a start. A failed write is retried until it succeeds,
 * because the next run must exceed this generation.
 */
import { type Host, textOf, type Timer } from "../../../core/mod.ts";
import {
  overwriteInPlace,
  privateMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";

/** How far ahead of the clock a generation may be: ten years. */
const maxAheadMs = 10 * 365 * 86_400_000;
/** An earlier clock reading is wrong: machines without a clock battery start at 1970. */
const earliestMs = Date.UTC(2026, 0);
/** The retry interval after a failed write. */
export const retryMs = 60_000;

/** The generation of this process run. Dispose of it when the node stops. */
export interface Generation extends Disposable {
  readonly value: number;
  /** Why the value is not persisted, or undefined once it is. */
  readonly problem: string | undefined;
  /** Switches this run to a higher generation. */
  raise(value: number): void;
}

class StoredGeneration implements Generation {
  value: number;
  problem: string | undefined;
  readonly #path: string;
  readonly #host: Host;
  #timer: Timer | undefined;
  #ended = false;

  constructor(path: string, host: Host, value: number, problem: string | undefined) {
    this.#path = path;
    this.#host = host;
    this.value = value;
    this.#noted(problem);
  }

  raise(value: number): void {
    this.value = value;
    void this.#keep();
  }

  [Symbol.dispose](): void {
    this.#ended = true;
    this.#timer?.[Symbol.dispose]();
  }

  async #keep(): Promise<void> {
    this.#noted(await keep(this.#path, this.value, this.#host));
  }

  #noted(problem: string | undefined): void {
    this.problem = problem;
    if (this.#ended) return;
    if (problem !== undefined) this.#timer ??= this.#host.every(retryMs, () => void this.#keep());
    else {
      this.#timer?.[Symbol.dispose]();
      this.#timer = undefined;
    }
  }
}

/**
 * The lowest generation that is implausible at the wall-clock time `nowMs`. Stored or reported
 * values from there on are ignored. The limit grows with time, so a run that exceeds a plausible
 * generation still leaves room for the next run.
 */
export function generationLimit(nowMs: number): number {
  return Math.max(nowMs, earliestMs) + maxAheadMs;
}

/**
 * Chooses the next generation and writes it to the file. Never rejects.
 * @param present The generation that this run already has, if any. It is kept unless the file has a
 * later one.
 */
export async function nextGeneration(
  path: string,
  host: Host,
  present?: number,
): Promise<Generation> {
  const now = Math.floor(host.wallTime());
  const last = await lastGeneration(path, host, now);
  if (present !== undefined && present >= last) {
    return new StoredGeneration(path, host, present, await keep(path, present, host));
  }
  const next = Math.max(now, last + 1);
  const problem = await keep(path, next, host);
  if (problem === undefined) return new StoredGeneration(path, host, next, problem);
  host.log.warn("Failed to persist the generation; it could decrease if the clock is set back", {
    path,
    error: problem,
  });
  // The next run may read the same stored value. If the clock is behind it, the seconds still
  // differ.
  const value = next === now ? now : next + Math.floor(now / 1000) % 100_000;
  return new StoredGeneration(path, host, value, problem);
}

/** The stored generation, or 0 if it is missing or implausible. */
async function lastGeneration(path: string, host: Host, now: number): Promise<number> {
  let last: number;
  try {
    last = Number(await readTextIfExists(path) ?? "0");
  } catch {
    return 0; // The write will fail too, and that is logged.
  }
  if (Number.isSafeInteger(last) && last >= 0 && last < generationLimit(now)) return last;
  host.log.warn("Stored generation is corrupted; resetting it", { path });
  return 0;
}

/** Writes the generation. Returns the reason for a failure, or undefined. */
async function keep(path: string, generation: number, host: Host): Promise<string | undefined> {
  const text = `${generation}\n`;
  try {
    await writeFileAtomic(path, text, privateMode, host.id().slice(0, 8));
  } catch (error) {
    // A full disk has no space for a new file, but the old file can be overwritten in place.
    if (!await overwriteInPlace(path, text)) return textOf(error);
  }
  return undefined;
}
