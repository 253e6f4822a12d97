/**
 * Persists the unbound latent spores (values and node entries), so that one surviving node has them
 * all.
 *
 * The files are a cache, written shortly after a change and verified when read.
 */
import type { Spore } from "@mycnet/protocols/spore";
import { type Host, sporeChanged, type Store, textOf, type Timer } from "../../core/mod.ts";
import { isFormatTooNew } from "../shared/storage/formats.ts";
import { isKeyMissing, RecordCipher } from "../shared/storage/record_cipher.ts";
import { continuityChanged, continuityFile } from "./continuity.ts";
import { type Change, type Entry, snapshotFile, SporeFiles } from "./spore_files.ts";
import { sporesPerTurn } from "./resigner.ts";
import type { NodeSpores } from "./spores.ts";

/** The delay from a change to its write. */
const delayMs = 1000;
const retryMs = 30_000;

/** Persists the latent spores that are not bound to a node. */
export class SporePersistence implements AsyncDisposable {
  /** Resolves when the file was read. */
  readonly loaded: Promise<void>;
  /** Why the last write failed, or why writing is disabled. */
  problem: string | undefined;
  readonly #host: Host;
  readonly #spores: NodeSpores;
  readonly #store: Store;
  readonly #files: SporeFiles;
  /** The keys of the spores that belong on disk, until the stop. */
  readonly #kept = new Set<string>();
  /** The keys that have changed since the last write. */
  readonly #changed = new Set<string>();
  readonly #listening = new DisposableStack();
  #haveTimesChanged = false;
  #hasSeenTombstone = false;
  #work: Promise<void>;
  #timer: Timer | undefined;
  /**
   * Entries dated in the future, because the clock was set back. They stay in the file and are
   * retried.
   */
  #futureEntries: Entry[] = [];
  #retry: Timer | undefined;
  #isStopped = false;
  /** A newer release wrote the file, or its key is not set, so it is never overwritten. */
  #isReadOnly = false;

  constructor(host: Host, spores: NodeSpores, store: Store) {
    this.#host = host;
    this.#spores = spores;
    this.#files = new SporeFiles(store, RecordCipher.of(host));
    for (const { spore } of spores.table.tier("latent").values()) this.#note(spore, false);
    this.#store = store;
    this.#listening.use(host.on(sporeChanged, ({ held, gone }) => this.#note(held.spore, gone)));
    this.#listening.use(host.on(continuityChanged, () => {
      this.#haveTimesChanged = true;
      this.#plan(delayMs);
    }));
    this.#work = this.loaded = this.#read().catch((error) => {
      spores.continuity.change({ continuousSince: host.wallTime() }); // It may lack any value.
      const fields = { path: store.locate(snapshotFile), error: textOf(error) };
      if (isFormatTooNew(error) || isKeyMissing(error)) {
        this.#isReadOnly = true;
        this.problem = error.message;
        const { remedy } = error;
        const message = error.code === "format_too_new"
          ? "The spores on disk are from a newer release."
          : "The spores on disk are encrypted with a key that is not configured.";
        return host.log.error(message, { ...fields, remedy });
      }
      host.log.warn(
        "Failed to read the spores on disk; they will be fetched from other nodes.",
        { ...fields, remedy: "If no other node has them, stop this node and restore the file." },
      );
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true;
    this.#listening[Symbol.dispose]();
    this.#retry?.[Symbol.dispose]();
    await this.#work;
    if (this.#timer !== undefined || this.#files.hasLog) this.#flush();
    await this.#work;
  }

  #note({ tier, kind, key, bound, origin, body }: Spore, gone: boolean): void {
    if (tier !== "latent") return;
    // When a node's services expire, the last-seen time in its entry is worth saving.
    const changed = kind === "services" && gone ? `node/${origin}` : key;
    if (bound && !this.#kept.has(changed)) return;
    if (bound || gone) this.#kept.delete(key);
    else this.#kept.add(key);
    this.#changed.add(changed);
    // Only the times tell the next run whether a tombstone was delivered.
    if (body.length === 0 && !this.#hasSeenTombstone) {
      this.#hasSeenTombstone = true;
      this.#haveTimesChanged = true;
    }
    this.#plan(delayMs);
  }

  async #read(): Promise<void> {
    const { entries, isCurrent } = await this.#files.read();
    if (this.#files.hasSnapshot) await this.#spores.continuity.load(this.#store);
    if (isCurrent) return await this.#restore(entries);
    const readable: Entry[] = [];
    try {
      for (const entry of entries) readable.push(entry);
    } finally {
      await this.#write(() => this.#files.replace(readable));
      await this.#restore(readable);
    }
  }

  async #restore(entries: Iterable<Entry>): Promise<void> {
    const spores = this.#spores;
    this.#futureEntries = [];
    let count = 0;
    for (const [spore, seenAt] of entries) {
      if (++count % sporesPerTurn === 0) await this.#host.barrier();
      const ageMs = Math.max(0, spores.now.wallMs - seenAt) || 0;
      const isSettled = spores.restore(spore, ageMs) || spores.table.tier("latent").has(spore.key);
      if (!isSettled) this.#futureEntries.push([spore, seenAt]);
    }
    if (this.#futureEntries.length === 0 || this.#isStopped) return;
    this.#retry = this.#host.after(retryMs, () => {
      this.#work = this.#work.then(() => this.#restore(this.#futureEntries));
    });
  }

  #plan(inMs: number): void {
    if (!this.#isStopped) this.#timer ??= this.#host.after(inMs, () => this.#flush());
  }

  #flush(): void {
    this.#timer?.[Symbol.dispose]();
    this.#work = this.#work.then(async () => {
      // Cleared only here, so that at most one write queues behind a slow disk.
      this.#timer = undefined;
      const changes = Array.from(this.#changed, (key): Change => this.#entryOf(key) ?? key);
      this.#changed.clear();
      if (this.#isReadOnly) return;
      // Taken first and written last, so that the times never claim more than the files hold.
      const times = this.#haveTimesChanged ? this.#spores.continuity.encode() : undefined;
      const hasFailed = this.problem !== undefined;
      this.#haveTimesChanged = false;
      await this.#write(async () => {
        if (changes.length > 0 || hasFailed || this.#isStopped) await this.#writeChanges(changes);
        if (times !== undefined) await this.#store.write(continuityFile, times);
      });
    });
  }

  async #writeChanges(changes: readonly Change[]): Promise<void> {
    const isAppended = !this.#isStopped && await this.#files.append(changes);
    if (!isAppended) await this.#files.replace(this.#allEntries());
  }

  #entryOf(key: string): Entry | undefined {
    const { table, now } = this.#spores;
    const spore = table.tier("latent").get(key)?.spore;
    if (spore === undefined || spore.bound) return undefined;
    return [spore, now.wallMs - table.ageMs(spore.origin, now)];
  }

  #allEntries(): Entry[] {
    const keys = this.#spores.table.tier("latent").keys();
    const entries = keys.map((key) => this.#entryOf(key)).filter((it) => it !== undefined);
    return [...entries, ...this.#futureEntries];
  }

  async #write(write: () => Promise<void>): Promise<void> {
    try {
      await write();
      this.problem = undefined;
    } catch (error) {
      this.problem = textOf(error);
      this.#plan(retryMs);
    }
  }
}
