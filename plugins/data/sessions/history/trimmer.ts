/**
 * Deletes old changes from a shard's history, in a background task on its primary.
 *
 * Each step first works on erasures (eraser.ts). If there are none, it deletes the oldest changes
 * that have outlived the retention (ages.ts), and advances the history's low-water mark, `expired`.
 */
import { textOf } from "../../../../core/mod.ts";
import { deletionOf } from "../../shards/rows/row_order.ts";
import { BackgroundTask } from "../../shards/term/background_task.ts";
import { ChangeAges } from "./ages.ts";
import { Eraser, trimLimits } from "./eraser.ts";
import { changeRow, headRow, viewChange } from "./rows.ts";
import type { ShardHistory } from "./shard_history.ts";

/** The pause once nothing is left to delete, in ms. */
const pauseMs = 30_000;
/** How much later the next pass may start, in ms. */
const slackMs = pauseMs / 10;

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
      // Health already says why the shard refuses writes.
      type.host.log.debug("Could not trim a history; retrying.", {
        type: type.name,
        error: textOf(error),
      });
    }
    const mayExpire = history.isKept || history.committed > history.settings.expired;
    if (mayExpire) this.#task.wake(pauseMs, slackMs);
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
    const firstKept = changes.findIndex((it) => !this.#ages.hasExpired(it));
    const old = firstKept === -1 ? changes : changes.slice(0, firstKept);
    if (old.length === 0) return false;
    // A head row points to the last change of a deleted session, and goes with that change.
    const heads = old.map((it) => headRow(it.key, it.position))
      .filter((it) => history.term.peek(it) !== undefined);
    const rows = [...old.map((it) => changeRow(it.position)), ...heads];
    history.update({ expired: old.at(-1)!.position }, rows.map(deletionOf));
    return true;
  }
}
