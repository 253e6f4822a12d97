/**
 * The gossip state that survives a restart, like Serf's snapshot.
 *
 * - The incarnation must grow across restarts, or broadcasts about the old process would outrank
 *   the new one. The first one is durable before anything is sent.
 * - The known members let a node rejoin after all others have restarted at their old addresses, and
 *   let a partition heal however long it lasted.
 * - The Lamport clocks keep events from before a restart from being delivered as new.
 * - A node that was told to leave does not rejoin the known members at its next start. Stopping
 *   does not count as leaving.
 *
 * A new incarnation is written at once, and other changes together within a second. In a large
 * cluster new members wait longer: each write has two fsyncs, and the file already names enough
 * members to rejoin.
 */
import { isCount } from "@mycnet/protocols/identity";
import type { SerfClocks } from "@mycnet/protocols/serf";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import { type Host, jsonFields, LazyTimer, type Store, textOf } from "../../../../core/mod.ts";

/** Maximum remembered members. The least recently seen is evicted first. */
export const maxKnown = 1024;
/** The name of the file. */
export const memoryFile = "gossip.json";
const writeAfterMs = 1000;
/** A new member is saved after `perMemberMs` per live member, but at most `maxMs`. */
const memberDelay = { perMemberMs: 100, maxMs: 30_000 };
/** The retry delay after a failed write. */
const retryAfterMs = 30_000;

interface MemoryRecord {
  readonly version: number;
  readonly incarnation: number;
  readonly clocks: SerfClocks;
  /** True if the node was told to leave and has not rejoined since. Default false. */
  readonly left?: boolean;
  /** Names and addresses, most recently seen last. */
  readonly known: readonly (readonly [name: string, address: string])[];
}

const noClocks: SerfClocks = { member: 0, event: 0, query: 0 };

/** Parses the file. Returns undefined if it is malformed. */
function parse(text: string): MemoryRecord | undefined {
  const value: Partial<MemoryRecord> = jsonFields(text);
  if (!isCount(value.incarnation)) return undefined;
  const { member, event, query }: Partial<SerfClocks> = value.clocks ?? {};
  const clocks = isCount(member) && isCount(event) && isCount(query)
    ? { member, event, query }
    : noClocks;
  const known = Array.isArray(value.known) ? value.known : [];
  return {
    version: formatVersions[memoryFile],
    incarnation: value.incarnation,
    clocks,
    left: value.left === true,
    known: known.filter((it) =>
      Array.isArray(it) && typeof it[0] === "string" && typeof it[1] === "string"
    ).slice(-maxKnown),
  };
}

/** Persists the incarnation, Lamport clocks, known members and leave state across restarts. */
export class GossipMemory implements AsyncDisposable {
  readonly #store: Store;
  readonly #host: Host;
  readonly #known = new Map<string, string>();
  #incarnation: number;
  #clocks: SerfClocks;
  #left: boolean;
  readonly #timer: LazyTimer;
  #writing: Promise<void> | undefined;
  #dirty = false;
  /** True if the last write failed, which has been logged. */
  #failing = false;
  #ended = false;
  #readClocks: () => SerfClocks = () => this.#clocks;

  private constructor(store: Store, host: Host, written: MemoryRecord | undefined) {
    this.#store = store;
    this.#host = host;
    this.#timer = new LazyTimer(host, () => this.#start());
    this.#incarnation = (written?.incarnation ?? 0) + 1;
    this.#clocks = written?.clocks ?? noClocks;
    this.#left = written?.left ?? false;
    for (const [name, address] of written?.known ?? []) this.#known.set(name, address);
  }

  /**
   * Loads the state and makes the new incarnation durable. If the disk fails, the node starts
   * anyway; at worst it is mistaken for its previous run until it refutes that.
   * @throws `format_too_new`.
   */
  static async load(store: Store, host: Host): Promise<GossipMemory> {
    const bytes = await store.read(memoryFile).catch((error) => {
      host.log.warn("Failed to read the saved gossip state; starting with an empty state.", {
        file: memoryFile,
        error: textOf(error),
      });
    });
    const text = bytes === undefined ? "" : new TextDecoder().decode(bytes);
    checkFormat(memoryFile, store.locate(memoryFile), jsonFields(text).version);
    const written = parse(text);
    if (bytes !== undefined && written === undefined) {
      host.log.warn("Saved gossip state is corrupted; starting with an empty state.", {
        file: memoryFile,
        path: store.locate(memoryFile),
        remedy: "None is needed: the node learns the members again from its seeds.",
      });
    }
    const memory = new GossipMemory(store, host, written);
    memory.#dirty = true;
    await memory.#writeAll();
    return memory;
  }

  /** The current incarnation. */
  get incarnation(): number {
    return this.#incarnation;
  }

  /** The clocks at the last write. */
  get clocks(): SerfClocks {
    return this.#clocks;
  }

  /** The known members, most recently seen last. */
  get known(): readonly (readonly [name: string, address: string])[] {
    return [...this.#known];
  }

  /** True if a member is among the known ones. */
  knows(name: string): boolean {
    return this.#known.has(name);
  }

  /** True from a leave, in this or an earlier run, until the node rejoins. */
  get hasLeft(): boolean {
    return this.#left;
  }

  /** Sets the function that supplies the clocks at each write. */
  followClocks(read: () => SerfClocks): void {
    this.#readClocks = read;
  }

  /** Persists a higher incarnation at once. */
  incarnated(incarnation: number): void {
    this.#incarnation = incarnation;
    this.#dirty = true;
    this.#start();
  }

  /** Records that this node was told to leave. */
  left(): void {
    this.#left = this.#dirty = true;
    this.#start();
  }

  /** Records that this node has rejoined. */
  returned(): void {
    if (!this.#left) return;
    this.#left = false;
    this.#later();
  }

  /** Records a live member. `liveCount` sets the delay of the write. */
  saw(name: string, address: string, liveCount: number = 1): void {
    // Deleted first, so that the map stays ordered by recency.
    this.#known.delete(name);
    this.#known.set(name, address);
    if (this.#known.size > maxKnown) this.#known.delete(this.#known.keys().next().value!);
    const { perMemberMs, maxMs } = memberDelay;
    this.#later(Math.min(maxMs, Math.max(writeAfterMs, perMemberMs * liveCount)));
  }

  /** Forgets a member that left or was removed. */
  forget(name: string): void {
    if (this.#known.delete(name)) this.#later();
  }

  /** Schedules a write because the clocks advanced. */
  ticked(): void {
    this.#later();
  }

  /** Writes any pending changes. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#ended = true;
    this.#timer[Symbol.dispose]();
    this.#dirty = true; // The clocks may have changed.
    this.#start();
    await this.#writing;
  }

  #later(afterMs: number = writeAfterMs): void {
    this.#dirty = true;
    if (this.#ended) return;
    this.#timer.by(this.#host.now() + (this.#failing ? retryAfterMs : afterMs));
  }

  #start(): void {
    this.#writing ??= this.#writeAll().finally(() => this.#writing = undefined);
  }

  async #writeAll(): Promise<void> {
    while (this.#dirty) {
      try {
        await this.#write();
        this.#failing = false;
      } catch (error) {
        if (!this.#failing) {
          this.#host.log.warn("Failed to save the gossip state; retrying.", {
            file: memoryFile,
            error: textOf(error),
          });
        }
        this.#failing = true;
        if (!this.#ended) this.#later();
        return;
      }
    }
  }

  async #write(): Promise<void> {
    this.#dirty = false;
    this.#clocks = this.#readClocks();
    const written: MemoryRecord = {
      version: formatVersions[memoryFile],
      incarnation: this.#incarnation,
      clocks: this.#clocks,
      ...(this.#left ? { left: true } : {}),
      known: this.known,
    };
    await this.#store.write(memoryFile, new TextEncoder().encode(`${JSON.stringify(written)}\n`));
  }
}
