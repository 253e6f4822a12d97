/**
 * Deletes this node's copies of the generations that a drop or a resharding has ended. The log's
 * drop record says which have. It also finds the logs of which this node still has needed copies,
 * although its program no longer hosts them.
 *
 * It watches the coordination store only while the node has files of a log that is not open. A
 * sweep deletes in this order:
 * 1. The shards' states, and the log's own files except its marker, by which a sweep finds the log.
 *    That frees disk space.
 * 2. The log's writes in the shared journal, which needs free space.
 * 3. The marker. It goes last, so that a sweep that a crash interrupts is repeated.
 */
import { encode } from "@mycnet/protocols/codec";
import type { ShardRecord } from "@mycnet/protocols/replication";
import {
  backgroundSlackMs,
  type Coordination,
  errorFields,
  type Host,
  RateLimitedLogger,
  type ReplicationLog,
  shardsTable,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { dropKey } from "../../../shared/shards/log_generation.ts";
import { type JournalFile, journalFiles, journalName, markerFile } from "../journal/files.ts";
import { decodeDrop, type DropRecord, hasEnded } from "../records/generations.ts";
import { decodeRecord } from "../records/records.ts";
import type { LogStorage } from "../replication/replicator.ts";

/** The time that the program gets to host its logs, and the pause after a failure, in ms. */
const delayMs = 5000;

/** Deletes the shards' states in a log's older generations, and in its cancelled ones. */
export type EraseStates = Parameters<ReplicationLog["onDropped"]>[0];

/** The dependencies of {@linkcode Sweeper}. */
export interface SweeperDependencies {
  readonly host: Host;
  readonly node: string;
  readonly coordination: Coordination;
  readonly storage: LogStorage | undefined;
  /** The generations that are open. */
  readonly hosted: ReadonlyMap<string, OpenGeneration>;
}

interface OpenGeneration {
  readonly definition: { readonly name: string };
  readonly generation: number | undefined;
}

/** A log with the files of generations that are over. */
interface DroppedLog {
  readonly log: string;
  readonly drop: DropRecord;
  readonly files: readonly JournalFile[];
}

/** The garbage collector of old generations. */
export class Sweeper implements Disposable {
  /** The plugins' functions that delete their shards' states. */
  readonly erasers: Set<EraseStates> = new Set();
  /** For each log that was swept, the drop record that the sweep followed. */
  readonly swept: Map<string, DropRecord> = new Map();
  readonly #dependencies: SweeperDependencies;
  readonly #log: RateLimitedLogger;
  /**
   * By record key: this node's role in the shards that are not open here, but list it as a member.
   */
  readonly #roles = new Map<string, "primary" | "backup">();
  /** The current _pass_: its delay, and then its watch. Disposing of it cancels both. */
  #pass: DisposableStack | undefined;
  #isStopped = false;

  constructor(dependencies: SweeperDependencies) {
    this.#dependencies = dependencies;
    this.#log = new RateLimitedLogger(dependencies.host);
    this.restart();
  }

  /** The logs that this node no longer hosts, and that no other node has taken over. */
  get unhosted(): string[] {
    return this.#unhostedAmong(
      [...this.#roles.keys()].filter((it) => this.#roles.get(it) === "primary"),
    );
  }

  /** The logs that this node no longer hosts, but of which it still has an in-sync copy. */
  get retained(): string[] {
    return this.#unhostedAmong([...this.#roles.keys()]);
  }

  #unhostedAmong(shardKeys: readonly string[]): string[] {
    const logs = new Set(shardKeys.map(logOfKey));
    return [...logs].filter((it) => this.#openOf(it).length === 0);
  }

  #openOf(log: string): OpenGeneration[] {
    return [...this.#dependencies.hosted.values()].filter((it) => it.definition.name === log);
  }

  /** Looks for unused journals soon. Call it when a log has been closed. */
  restart(): void {
    const { host, storage } = this.#dependencies;
    if (storage === undefined || this.#isStopped) return;
    this.#pass?.dispose();
    const pass = new DisposableStack();
    this.#pass = pass;
    pass.defer(() => this.#roles.clear());
    const { signal } = pass.adopt(new AbortController(), (it) => it.abort());
    const run = () =>
      this.#watchAndSweep(storage, signal).then(() => pass.dispose(), (error) => {
        if (signal.aborted) return;
        this.#log.say("warn", "Could not delete dropped shards; retrying.", errorFields(error));
        this.restart();
      });
    pass.use(withoutCallContext(() => host.after(delayMs, run, backgroundSlackMs)));
  }

  [Symbol.dispose](): void {
    this.#isStopped = true;
    this.#pass?.dispose();
  }

  /**
   * Follows the records of all logs, and sweeps the unused files that they show to be over. It
   * returns when no unused file is left, so it goes on for a log that is merely no longer hosted.
   */
  async #watchAndSweep(storage: LogStorage, signal: AbortSignal): Promise<void> {
    const { coordination } = this.#dependencies;
    const files = await journalFiles(storage.store);
    const unused = new Set(files.filter((it) => !this.#isInUse(it)));
    if (unused.size === 0) return;
    const registered = new Set<string>();
    for await (const { kind, entries } of coordination.watch(shardsTable, signal)) {
      if (kind === "view") this.#roles.clear();
      const dropped: DroppedLog[] = [];
      for (const { key, value } of entries) {
        const log = logOfKey(key);
        const hasUnusedFiles = value !== undefined && unused.values().some((it) => it.isOf(log));
        // Undefined also for the keys that are no shard's record, such as a host's.
        const record = hasUnusedFiles ? decodeRecord(value) : undefined;
        this.#noteRole(key, record);
        if (record?.unrecorded && !registered.has(log)) {
          registered.add(log);
          await this.#registerAsHost(log, signal);
        }
        const due = key === dropKey(log) && this.#dueForSweep(log, decodeDrop(value), unused);
        if (!due) continue;
        this.swept.set(log, due.drop);
        dropped.push(due);
      }
      if (dropped.length > 0) await this.#sweep(storage, dropped, signal);
      for (const file of dropped.flatMap((it) => it.files)) unused.delete(file);
      if (unused.size === 0) return;
    }
  }

  #isInUse(file: JournalFile): boolean {
    return this.#dependencies.hosted.values().some((it) =>
      file.isOf(it.definition.name) && file.generation === it.generation
    );
  }

  #noteRole(key: string, record: ShardRecord | undefined): void {
    const place = record?.members.findIndex((it) => it.node === this.#dependencies.node) ?? -1;
    if (place < 0) this.#roles.delete(key);
    else this.#roles.set(key, place === 0 ? "primary" : "backup");
  }

  /** Returns what can be deleted of a log now, if anything. */
  #dueForSweep(log: string, drop: DropRecord, unused: Set<JournalFile>): DroppedLog | undefined {
    const files = endedFiles(unused, log, drop);
    if (files.length === 0) return undefined;
    // An ended generation that is still open here will start another pass when it closes.
    const isAboutToClose = this.#openOf(log).some(({ generation }) =>
      generation !== undefined && hasEnded(drop, generation)
    );
    return isAboutToClose ? undefined : { log, drop, files };
  }

  /**
   * Lists this node as a host of a log whose records the coordination store has lost. The restore
   * of a backup then waits for this node, whose files may have later data.
   */
  async #registerAsHost(log: string, signal: AbortSignal): Promise<void> {
    const { coordination, node } = this.#dependencies;
    const host = { table: shardsTable, key: `${log}/@${node}` };
    const then = [{ ...host, value: encode({}) }];
    await coordination.commit({ if: [{ ...host, revision: 0 }], then }, { signal });
  }

  async #sweep(
    { store, shared }: LogStorage,
    dropped: readonly DroppedLog[],
    signal: AbortSignal,
  ): Promise<void> {
    const remove = async (file: JournalFile) => {
      signal.throwIfAborted();
      await store.remove(file.name);
    };
    for (const { log, drop, files } of dropped) {
      // A later generation than the serving one belongs to a cancelled resharding.
      const cancelled = files.map((it) => it.generation).filter((it) => it > drop.generation);
      for (const eraseStates of this.erasers) await eraseStates(log, drop.generation, cancelled);
      for (const file of files) {
        const isMarker = file.name === markerFile(journalOf(log, file));
        if (!isMarker) await remove(file);
      }
    }
    const journals = dropped.flatMap(({ log, files }) => files.map((it) => journalOf(log, it)));
    await shared.erase([...new Set(journals)]);
    // The markers remain, and any file to which the shared journal has moved writes meanwhile.
    const remaining = await journalFiles(store);
    for (const { log, drop } of dropped) {
      for (const file of endedFiles(remaining, log, drop)) await remove(file);
      this.#dependencies.host.log.info(
        "Deleted this node's copies of a dropped or resharded session type or log.",
        { log },
      );
    }
  }
}

/** Each key of the shards' table has the form `<log>/...`. */
function logOfKey(key: string): string {
  return key.split("/")[0];
}

function journalOf(log: string, { generation, isResharded }: JournalFile): string {
  return journalName(log, generation, isResharded);
}

/** Returns the files of a log whose generations are over. */
function endedFiles(files: Iterable<JournalFile>, log: string, drop: DropRecord): JournalFile[] {
  const isOver = ({ generation, isResharded }: JournalFile) =>
    isResharded ? hasEnded(drop, generation) : generation < drop.generation;
  return [...files].filter((it) => it.isOf(log) && isOver(it));
}
