/** Deletes the changes that have expired or were erased. */
import { inCleanContext, LazyTimer, textOf } from "../../../../core/mod.ts";
import { ChangeAges } from "./ages.ts";
import { Eraser } from "./eraser.ts";
import { changeRow, deletionOf, headRow, viewChange } from "./rows.ts";
import type { ShardHistory } from "./shard_history.ts";

const stepChanges = 512;
const stepBytes = 1024 * 1024;
/** The pause once nothing is left to delete, in ms. */
const pauseMs = 30_000;

/** The trimmer of one term. Each step waits for its commit, so it never floods the log. */
export class Trimmer {
  readonly #history: ShardHistory;
  readonly #ages: ChangeAges;
  readonly #eraser: Eraser;
  readonly #timer: LazyTimer;
  #isRunning = false;

  constructor(history: ShardHistory) {
    this.#history = history;
    this.#ages = new ChangeAges(history);
    this.#eraser = new Eraser(history);
    this.#timer = new LazyTimer(history.type.host, () => void inCleanContext(() => this.#run()));
    history.term.primary.signal.addEventListener("abort", () => this.#timer[Symbol.dispose]());
  }

  start(): void {
    this.#history.onGarbage = () => this.#runIn(0);
    if (this.#history.exists) this.#runIn(0);
  }

  #runIn(delayMs: number): void {
    const { type, term } = this.#history;
    if (term.isOpen) this.#timer.by(type.host.now() + delayMs, delayMs / 10);
  }

  async #run(): Promise<void> {
    const history = this.#history;
    const { type, term } = history;
    if (this.#isRunning) return;
    this.#isRunning = true;
    try {
      while (term.isOpen && !term.needsRepair && this.#trimSome()) {
        await term.answer(null);
        await term.copy.untilRoom();
        await term.copy.prefetchRange(changeRow(history.settings.expired), stepChanges);
      }
    } catch (error) {
      // The shard reports why it takes no changes.
      type.host.log.debug("Could not trim a history; retrying.", {
        type: type.name,
        error: textOf(error),
      });
    }
    this.#isRunning = false;
    if (history.isKept || history.committed > history.settings.expired) this.#runIn(pauseMs);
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
    const changes = history.changesAfter(expired, stepChanges, stepBytes).map(viewChange);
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
