/** Keeps new work waiting while a reload restarts a user's plugin, which its handler may need. */
import {
  type Host,
  onAbort,
  type PauseStep,
  type ReloadPause,
  reloadPausing,
} from "../../../core/mod.ts";

/** The most time that waiting work keeps for its handler, in ms. */
const reservedMs = 1000;

/** What limits a wait. Work that reaches the limit starts: its handler may not need the plugin. */
export interface WaitLimits {
  /** The time until the work's deadline, in ms. */
  readonly leftMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** The gate of one kind of work. */
export class ReloadGate implements Disposable {
  /** Set while the gate is closed. A field, because each call and message reads it. */
  pause: ReloadPause | undefined;
  readonly #host: Pick<Host, "after">;
  readonly #listener: Disposable;
  readonly #waiting = new Set<() => void>();

  /**
   * @param isBusy returns true while a handler runs that has passed the gate.
   * @param onOpen is called at the end of each pause.
   */
  constructor(
    host: Pick<Host, "after" | "on">,
    step: PauseStep,
    isBusy: () => boolean,
    onOpen?: () => void,
  ) {
    this.#host = host;
    this.#listener = host.on(reloadPausing, (pause) => {
      if (pause.step !== step) return;
      this.pause = pause;
      pause.waitWhile(isBusy);
      void pause.ended.then(() => {
        this.#open();
        onOpen?.();
      });
    });
  }

  /** The number of pending calls of {@linkcode opened}. */
  get waiting(): number {
    return this.#waiting.size;
  }

  /** Resolves when the gate is open, in the order of the calls, or at a limit. Never rejects. */
  opened({ leftMs = Infinity, signal }: WaitLimits = {}): Promise<void> {
    if (this.pause === undefined || signal?.aborted) return Promise.resolve();
    const { promise, resolve } = Promise.withResolvers<void>();
    const limits = new DisposableStack();
    const release = (): void => {
      this.#waiting.delete(release);
      limits.dispose();
      resolve();
    };
    this.#waiting.add(release);
    if (signal !== undefined) limits.use(onAbort(signal, release));
    if (leftMs < Infinity) {
      limits.use(this.#host.after(Math.max(leftMs / 2, leftMs - reservedMs), release));
    }
    return promise;
  }

  /** Opens the gate for good. */
  [Symbol.dispose](): void {
    this.#listener[Symbol.dispose]();
    this.#open();
  }

  #open(): void {
    this.pause = undefined;
    for (const release of this.#waiting) release();
  }
}
