/** Keeps a shard from growing while its hosts are short of disk space. */
import type { CallError, ShardPrimary } from "../../../../core/mod.ts";
import { diskRefusal } from "../../../shared/storage/disk_reserve.ts";

/** The limit of one term. Its checks throw `unavailable`. */
export class GrowthLimit {
  readonly #type: string;
  readonly #primary: ShardPrimary;
  readonly #keepsHistory: () => boolean;

  constructor(type: string, primary: ShardPrimary, keepsHistory: () => boolean) {
    this.#keepsHistory = keepsHistory;
    this.#type = type;
    this.#primary = primary;
  }

  /** True while a host's disk is below its reserve. */
  get isShort(): boolean {
    return this.#primary.diskShortage() !== undefined;
  }

  /** Refuses work that is known to add data. */
  checkRoom(): void {
    if (this.isShort) throw this.#refusal();
  }

  /** True while a deletion must wait, because the history would keep its state and so free nothing. */
  get refusesDeletions(): boolean {
    return this.#keepsHistory() && this.isShort;
  }

  /** Refuses a deletion that does not erase its history, while {@linkcode refusesDeletions}. */
  checkDeletion(): void {
    if (this.refusesDeletions) throw this.#refusal();
  }

  #refusal(): CallError {
    const message = `"${this.#type}" takes no more data: ${this.#primary.diskShortage()}`;
    if (!this.#keepsHistory()) return diskRefusal(message);
    return diskRefusal(
      `${message}; its history keeps even what is deleted, so run \`mycnet sessions trim-history ` +
        `${this.#type} --keep <duration>\`, or delete with --erase-history`,
    );
  }
}
