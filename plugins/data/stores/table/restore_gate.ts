/** Keeps a program from reading or writing stores while a restore replaces them. */
import {
  type Coordination,
  type CoordinationOptions,
  type Host,
  MycnetError,
  parseDuration,
  type StoreEngine,
} from "../../../../core/mod.ts";
import { storesClosed } from "../../../shared/backup/records.ts";
import { followKey } from "../../../shared/coordination/follow_key.ts";

const defaultTimeoutMs = 10_000;
const pollMs = 250;

/** An engine whose reads and writes wait for the end of a restore, within their timeout. */
export class RestoreGate implements StoreEngine, Disposable {
  readonly engine: Coordination;
  readonly #host: Host;
  readonly #watch: Disposable;
  /** False until the watch has answered. Each request then asks for itself. */
  #isOpen = false;
  /** Passes on each waiting request, in the order of their arrival. */
  readonly #waiting = new Set<() => void>();

  constructor(host: Host, engine: Coordination) {
    this.#host = host;
    this.engine = engine;
    this.#watch = followKey(host, engine, storesClosed, (it) => this.#isOpen = it === undefined);
  }

  readonly read: StoreEngine["read"] = (table, options) =>
    this.#whenOpen(options, () => this.engine.read(table, options));

  readonly commit: StoreEngine["commit"] = (transaction, options) =>
    this.#whenOpen(options, () => this.engine.commit(transaction, options));

  readonly watch: StoreEngine["watch"] = (...range) => this.engine.watch(...range);

  [Symbol.dispose](): void {
    this.#watch[Symbol.dispose]();
  }

  #whenOpen<T>(options: CoordinationOptions = {}, request: () => Promise<T>): Promise<T> {
    if (this.#isOpen && this.#waiting.size === 0) return request();
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#waiting.add(resolve);
    this.#untilOpen(options, () => this.#waiting.has(resolve))
      .then(() => this.#passUpTo(resolve), reject)
      .finally(() => this.#waiting.delete(resolve));
    return promise.then(request);
  }

  /** A request that finds the stores open lets the earlier ones go first. */
  #passUpTo(last: () => void): void {
    for (const pass of this.#waiting) {
      if (!this.#waiting.has(last)) return;
      this.#waiting.delete(pass);
      pass();
    }
  }

  async #untilOpen({ timeout, signal }: CoordinationOptions, waits: () => boolean): Promise<void> {
    const { table, key } = storesClosed;
    const untilMs = this.#host.now() + parseDuration(timeout ?? defaultTimeoutMs, "timeout");
    while (waits() && !this.#isOpen) {
      if ((await this.engine.read(table, { key, timeout, signal })).entries.length === 0) return;
      if (this.#host.now() + pollMs > untilMs) {
        throw new MycnetError("unavailable", "the stores are being restored from a backup", {
          remedy: "Wait for `mycnet restore`. If it was interrupted, run it again.",
        });
      }
      await this.#host.sleep(pollMs, signal);
    }
  }
}
