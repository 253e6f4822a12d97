/** Keeps a store in the node's health for as long as it has a value that the node cannot read. */
import { type HealthReport, type Host, inCleanContext } from "../../../../core/mod.ts";

/** How often a value is read again, in ms. */
const recheckMs = 5000;
/** The most keys of one store that are remembered. A later read finds the others again. */
const maxKeys = 16;
const maxStores = 64;

/** The values that reads on this node have failed on. */
export class UnreadableValues implements Disposable {
  readonly #host: Host;
  readonly #stopped = new AbortController();
  readonly #keysByStore = new Map<string, Set<string>>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** @param readAgain resolves once the value is readable or gone, and otherwise rejects. */
  add(store: string, key: string, readAgain: () => Promise<void>): void {
    if (this.#keysByStore.size >= maxStores && !this.#keysByStore.has(store)) return;
    const keys = this.#keysByStore.getOrInsert(store, new Set());
    if (keys.has(key) || keys.size >= maxKeys) return;
    keys.add(key);
    this.#host.log.warn("A store has a value that this node cannot read", { store, key });
    inCleanContext(async () => {
      await this.#untilRepaired(readAgain);
      keys.delete(key);
      if (keys.size === 0) this.#keysByStore.delete(store);
    });
  }

  /** A restart forgets the values, and new code may be what can read them. */
  health(): HealthReport {
    if (this.#keysByStore.size === 0) return { status: "healthy" };
    const stores = [...this.#keysByStore.keys()].map((it) => `"${it}"`).join(", ");
    const reason = `this node's schema cannot read a value of the store ${stores}; its log names ` +
      "the key: overwrite the value, or deploy code that can read it";
    return { status: "degraded", reason, endsWithRestart: true };
  }

  [Symbol.dispose](): void {
    this.#stopped.abort();
  }

  async #untilRepaired(readAgain: () => Promise<void>): Promise<void> {
    const { signal } = this.#stopped;
    while (!signal.aborted) {
      try {
        await this.#host.sleep(recheckMs, signal);
        return await readAgain();
      } catch {
        // It is still unreadable, or the store is unavailable.
      }
    }
  }
}
