/**
 * Deletes this node's copies of dropped logs, and finds the logs that wait for this node's code.
 *
 * It watches the coordination store only while the node has a journal that it does not use. The
 * journal is deleted after the states, so a sweep that a crash interrupts is repeated.
 */
import type { Coordination } from "../../../core/contracts/coordination.ts";
import { shardsTable } from "../../../core/contracts/replication_log.ts";
import { backgroundSlackMs, errorFields, type Host } from "../../../core/kernel/host.ts";
import { withoutCallContext } from "../../../core/kit/call_context.ts";
import { RateLimitedLogger } from "../../../core/kit/rate_limited_logger.ts";
import { type JournalFile, journalFiles, journalName } from "./journal/files.ts";
import { decodeDrop, decodeRecord, dropKey } from "./records.ts";
import type { LogStorage } from "./replicator.ts";

/** The time that the program gets to host its logs, and the pause after a failure, in ms. */
const delayMs = 5000;

/** See `ReplicationLog.onDropped`. */
export type EraseStates = (log: string, generation: number) => Promise<void>;

/** The dependencies of {@linkcode Sweeper}. */
export interface SweeperDependencies {
  readonly host: Host;
  readonly node: string;
  readonly coordination: Coordination;
  readonly storage: LogStorage | undefined;
  readonly hosted: ReadonlyMap<string, { readonly generation: number | undefined }>;
}

/** The garbage collector of old generations. */
export class Sweeper implements Disposable {
  readonly erasers: Set<EraseStates> = new Set();
  /** For each log that was swept, the oldest generation that is still whole. */
  readonly oldest: Map<string, number> = new Map();
  readonly #dependencies: SweeperDependencies;
  readonly #log: RateLimitedLogger;
  /** The keys of the shards that name this node as their primary, although their journal is unused. */
  readonly #ledShards = new Set<string>();
  #pass: DisposableStack | undefined;
  #isStopped = false;

  constructor(dependencies: SweeperDependencies) {
    this.#dependencies = dependencies;
    this.#log = new RateLimitedLogger(dependencies.host);
    this.restart();
  }

  /** The logs that this node no longer hosts, and that no other node has taken over. */
  get unhosted(): string[] {
    const logs = new Set(this.#ledShards.values().map((it) => it.split("/")[0]));
    return [...logs].filter((it) => !this.#dependencies.hosted.has(it));
  }

  /** Looks for unused journals soon. Call it when a log has been closed. */
  restart(): void {
    const { host, storage } = this.#dependencies;
    if (storage === undefined || this.#isStopped) return;
    this.#pass?.dispose();
    const pass = this.#pass = new DisposableStack();
    pass.defer(() => this.#ledShards.clear());
    const { signal } = pass.adopt(new AbortController(), (it) => it.abort());
    const run = () =>
      this.#watch(storage, signal).then(() => pass.dispose(), (error) => {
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

  async #watch({ store, shared }: LogStorage, signal: AbortSignal): Promise<void> {
    const { host, coordination, hosted, node } = this.#dependencies;
    const isUsed = (file: JournalFile) =>
      hosted.entries().some(([log, it]) => file.isOf(log) && file.generation === it.generation);
    const unused = new Set((await journalFiles(store)).filter((it) => !isUsed(it)));
    if (unused.size === 0) return;
    for await (const { kind, entries } of coordination.watch(shardsTable, signal)) {
      if (kind === "view") this.#ledShards.clear();
      for (const { key, value } of entries) {
        const [log] = key.split("/");
        const record = value && unused.values().some((it) => it.isOf(log)) && decodeRecord(value);
        if (record && record.members[0]?.node === node) this.#ledShards.add(key);
        else this.#ledShards.delete(key);
        if (key !== dropKey(log)) continue;
        const { generation } = decodeDrop(value);
        const isOld = (it: JournalFile) => it.isOf(log) && it.generation < generation;
        const files = [...unused].filter(isOld);
        // A host of an old generation is about to close it, which starts another pass.
        const isOpen = (hosted.get(log)?.generation ?? generation) < generation;
        if (files.length === 0 || isOpen) continue;
        this.oldest.set(log, generation);
        for (const erase of this.erasers) await erase(log, generation);
        await shared.erase(files.map((it) => journalName(log, it.generation)));
        // The log may have been parked since the files were listed.
        for (const file of (await journalFiles(store)).filter(isOld)) {
          signal.throwIfAborted();
          await store.remove(file.name);
        }
        for (const file of files) unused.delete(file);
        host.log.info("Deleted this node's copies of a dropped session type or log.", { log });
      }
      if (unused.size === 0) return;
    }
  }
}
