/** A background task on a shard's primary that deletes the history's expired and erased changes. */
import { textOf } from "../../../../core/mod.ts";
import { deletionOf } from "../../shards/rows/row_order.ts";
import { BackgroundTask } from "../../shards/term/background_task.ts";
import { ChangeAges } from "./ages.ts";
import { Eraser, trimLimits } from "./eraser.ts";
import { changeRow, headRow, viewChange } from "./rows.ts";
import type { ShardHistory } from "./shard_history.ts";

/** The pause once nothing is left to delete, in ms. */
const pauseMs = 30_000;

/**
 * The trimmer of one shard, on its primary. Each step waits for its commit, so it never floods the
 * log.
 */
export class Trimmer {
  readonly #history: ShardHistory;
  readonly #ages: ChangeAges;
  readonly #eraser: Eraser;
  readonly #task: BackgroundTask;

  constructor(history: ShardHistory) {
    this.#history = history;
    this.#ages = new ChangeAges(history);
    this.#eraser = new Eraser(history);
    this.#task = new BackgroundTask(history.type.host, history.term, () => this.#run());
  }

  start(): void {
    this.#history.onGarbage = () => this.#task.wake();
    if (this.#history.exists) this.#task.wake();
  }

  async #run(): Promise<void> {
    const history = this.#history;
    const { type, term } = history;
    try {
      while (term.isOpen && !term.needsRepair) {
        const hasTrimmed = this.#trimSome();
        if (!hasTrimmed) break;
        await term.pause();
        await term.copy.prefetchRange(changeRow(history.settings.expired), trimLimits.rows);
      }
    } catch (error) {
      // The shard reports why it takes no changes.
      type.host.log.debug("Could not trim a history; retrying.", {
        type: type.name,
        error: textOf(error),
      });
    }
    const mayExpire = history.isKept || history.committed > history.settings.expired;
    if (mayExpire) this.#task.wake(pauseMs, pauseMs / 10);
  }

  /** Returns false if nothing is left to delete. */
  #trimSome(): boolean {
    this.#ages.markNewChanges();
    const hasTrimmed = this.#eraser.eraseSome() || this.#expireSome();
    this.#ages.storeIfDue();
    return hasTrimmed;
  }

  /** Returns false if no change has expired. */
  #expireSome(): boolean {
    const history = this.#history;
    const { expired } = history.settings;
    const oldestRows = history.changesAfter(expired, trimLimits.rows, trimLimits.bytes);
    const changes = oldestRows.map(viewChange);
    const kept = changes.find((it) => !this.#ages.hasExpired(it));
    const old = changes.filter((it) => kept === undefined || it.position < kept.position);
    if (old.length === 0) return false;
    const heads = old.map((it) => headRow(it.key, it.position))
      .filter((it) => history.term.peek(it) !== undefined);
    const rows = [...old.map((it) => changeRow(it.position)), ...heads];
    history.update({ expired: old.at(-1)!.position }, rows.map(deletionOf));
    return true;
  }
}
