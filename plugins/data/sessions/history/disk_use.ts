/**
 * Warns of large histories on a filling disk, and keeps room for shortening them.
 *
 * Shortening a history is itself a write, which a full disk refuses. So a node with large histories
 * keeps a ballast file, which only reserves space. The operator's command to shorten a history
 * deletes it. If it were deleted as soon as the disk filled, the ongoing writes would take that
 * space too.
 */
import { errorFields, type Host, type Store, type Timer } from "../../../../core/mod.ts";
import {
  type Disk,
  isNearReserve,
  megabytes,
  spareBytes,
} from "../../../shared/storage/disk_reserve.ts";
import type { TypeHistory } from "./type_history.ts";

const ballastFile = "history.ballast";
/** Enough for a journal segment, and for the rows that wait in memory. */
const ballastBytes = 32 * 1024 * 1024;
const checkEveryMs = 15_000;
/** A smaller history is not worth naming in health. */
const minReportedBytes = 1e6;

/** The dependencies of {@linkcode HistoryDiskUse}. */
export interface DiskUseDependencies {
  readonly host: Host;
  readonly stores: Iterable<Store>;
  readonly disk: Disk;
  readonly histories: () => readonly TypeHistory[];
}

/** Reports the histories on a filling disk, and keeps the ballast. */
export class HistoryDiskUse implements AsyncDisposable {
  readonly #dependencies: DiskUseDependencies;
  #timer: Timer | undefined;
  /** The check of the ballast that is running. */
  #checking: Promise<void> | undefined;
  #hasBallast = false;

  constructor(dependencies: DiskUseDependencies) {
    this.#dependencies = dependencies;
  }

  /** Starts the regular checks, once a hosted type declares a history. */
  start(): void {
    const { host } = this.#dependencies;
    this.#timer ??= host.every(checkEveryMs, () => {
      this.#checking ??= this.#addBallastIfDue()
        .catch((error) => host.log.warn("Failed to create the ballast file.", errorFields(error)))
        .finally(() => this.#checking = undefined);
    });
  }

  /** Names the largest history while the disk is close to its reserve. */
  get warning(): string | undefined {
    const { disk, histories } = this.#dependencies;
    const candidates = isNearReserve(disk) ? histories() : [];
    const [largest] = candidates.toSorted((a, b) => b.diskBytes - a.diskBytes);
    if (largest === undefined || largest.diskBytes < minReportedBytes) return undefined;
    const { name } = largest.type;
    return `the history of "${name}" takes about ${megabytes(largest.diskBytes)} of this ` +
      `node's disk; \`mycnet sessions trim-history ${name} --keep <duration>\` shortens it`;
  }

  /** Deletes the ballast. A later check creates it again, if it is needed and has room. */
  async releaseBallast(): Promise<void> {
    await this.#checking;
    const [store] = this.#dependencies.stores;
    await store?.remove(ballastFile);
    this.#hasBallast = false;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#timer?.[Symbol.dispose]();
    await this.#checking;
  }

  async #addBallastIfDue(): Promise<void> {
    const { stores: [store], disk, histories } = this.#dependencies;
    if (this.#hasBallast || store === undefined) return;
    const spare = spareBytes(disk);
    const hasRoom = spare !== Infinity && spare >= ballastBytes;
    if (!hasRoom || !disk.reserveBytes?.()) return;
    const historyBytes = histories().reduce((sum, it) => sum + it.diskBytes, 0);
    if (historyBytes < ballastBytes) return;
    await using _file = await store.reserve(ballastFile, ballastBytes);
    this.#hasBallast = true;
  }
}
