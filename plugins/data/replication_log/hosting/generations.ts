/**
 * Hosts the generations of one log that its records name: the one that serves, and that of a plan.
 *
 * The _defined_ generation has the shards of the log's definition. It opens before the records are
 * known, and closes by itself if they name a later one. This class opens and closes those that
 * resharding has made.
 */
import {
  errorFields,
  type Host,
  type HostedLog,
  MycnetError,
  RateLimitedLogger,
  type ShardPrimary,
  type Store,
} from "../../../../core/mod.ts";
import { layoutId, type ReshardableLog, type ShardLayout } from "../../../shared/shards/layout.ts";
import { readLayout, writeLayout } from "../journal/layout_file.ts";
import type { CompleteDefinition } from "../placement/context.ts";
import { type DropRecord, switchedTo } from "../records/generations.ts";
import type { LogRecords } from "../records/records.ts";
import type { LogHostDependencies } from "./context.ts";
import type { LogHost } from "./hosted_log.ts";

/** The pause after a write to the records has failed, in ms. */
const retryMs = 1000;

/** What differs between the generations of a log. */
export type GenerationParts = Pick<
  LogHostDependencies,
  "definition" | "layout" | "records" | "chooseGeneration" | "closed"
>;

/** The dependencies of {@linkcode LogGenerations}. */
export interface GenerationsDependencies {
  readonly host: Host;
  readonly definition: CompleteDefinition;
  /** Undefined for a memory-only log. */
  readonly store: Store | undefined;
  /** The view that follows the generation that serves. */
  readonly records: LogRecords;
  /** The record by which this node has deleted older copies, if it has. */
  readonly swept: DropRecord | undefined;
  readonly retire: ReshardableLog["retire"];
  /** Returns a view of one generation, which is watched until the signal aborts. */
  follow(layout: ShardLayout, signal: AbortSignal): LogRecords;
  start(parts: GenerationParts): LogHost;
  /** True once the node opens no more generations. */
  isClosing(): boolean;
}

/** One log on this node. */
export class LogGenerations implements HostedLog {
  readonly definition: CompleteDefinition;
  readonly #dependencies: GenerationsDependencies;
  readonly #log: RateLimitedLogger;
  /** By `layoutId`. */
  readonly #open = new Map<number, LogHost>();
  readonly #stopped = new AbortController();
  readonly #following: Disposable;
  #serving: LogHost;
  /** The latest layout that this node has seen serve. */
  #known: ShardLayout | undefined;
  /** The generation of the layout that is noted on the disk. */
  #noted = 0;
  #isWriting = false;

  constructor(dependencies: GenerationsDependencies) {
    this.#dependencies = dependencies;
    this.definition = dependencies.definition;
    this.#log = new RateLimitedLogger(dependencies.host);
    this.#known = dependencies.swept?.layout;
    this.#serving = this.#start(undefined, (stored) => this.#firstGeneration(stored));
    this.#following = dependencies.records.onChange(() => this.#review());
  }

  /** The generation that serves. While the next one has yet to open, it is the one before. */
  get serving(): LogHost {
    return this.#serving;
  }

  readonly primary = (shard: number): ShardPrimary | undefined => this.#serving.primary(shard);
  readonly notReady = (): string | undefined => this.#serving.notReady();
  readonly hostingProblem = (): string | undefined => this.#serving.problem;

  async [Symbol.asyncDispose](): Promise<void> {
    this.#following[Symbol.dispose]();
    this.#stopped.abort(new MycnetError("closed", "this node stopped hosting the log"));
    await Promise.all(Array.from(this.#open.values(), (it) => it[Symbol.asyncDispose]()));
  }

  /** The layout that serves. This node's knowledge counts while the records are behind it. */
  get #layout(): ShardLayout | undefined {
    const { drop } = this.#dependencies.records;
    return layoutId(this.#known) > drop.generation ? this.#known : drop.layout;
  }

  /** Returns the defined generation to open, or undefined if a layout has replaced it. */
  async #firstGeneration(stored: number): Promise<number | undefined> {
    const { store, records, swept } = this.#dependencies;
    const noted = store && await readLayout(store, this.definition.name);
    this.#noted = layoutId(noted);
    if (layoutId(noted) > layoutId(this.#known)) this.#known = noted;
    const defined = [records.drop, swept].filter((it) => it?.layout === undefined);
    const latest = Math.max(stored, ...defined.map((it) => it?.generation ?? 0));
    if (layoutId(this.#layout) > latest) return undefined;
    this.#known = undefined; // The log has been dropped since.
    return latest;
  }

  #review(): void {
    const { records, isClosing } = this.#dependencies;
    if (this.#stopped.signal.aborted || isClosing()) return;
    const layout = this.#layout;
    const { plan } = records.drop;
    for (const [id, log] of this.#open) {
      if (id !== 0 && id !== layoutId(layout) && id !== plan?.generation) log.abandon();
    }
    if (!this.#open.has(layoutId(layout)) && !this.#open.has(0)) {
      this.#start(layout, () => records.drop.layout ? undefined : records.drop.generation);
    }
    this.#serving = this.#open.get(layoutId(layout)) ?? this.#serving;
    const isPlanned = plan !== undefined && plan.generation > layoutId(layout);
    if (isPlanned && !this.#open.has(plan.generation) && !this.#serving.hasOtherDefinition) {
      this.#start(plan, () => undefined);
    }
    if (this.#open.has(layoutId(layout))) this.#known = layout;
    this.#writeIfDue();
  }

  /** @param chooseGeneration is only called for the defined generation. */
  #start(
    layout: ShardLayout | undefined,
    chooseGeneration: GenerationParts["chooseGeneration"],
  ): LogHost {
    const { definition, records, follow, start, retire } = this.#dependencies;
    const watched = new AbortController();
    // The defined generation has kept that view fit for writing, and each later one takes over.
    if (layout !== undefined) records.watchAsWriter(watched.signal);
    const log = start({
      definition: layout === undefined ? definition : withLayout(definition, layout),
      layout,
      records: layout === undefined ? records : follow(layout, watched.signal),
      chooseGeneration: layout === undefined ? chooseGeneration : () => layout.generation,
      closed: () => {
        watched.abort();
        this.#open.delete(layoutId(layout));
        if (!this.#stopped.signal.aborted) retire?.(layout).catch((it) => this.#failed(it));
        this.#review();
      },
    });
    this.#open.set(layoutId(layout), log);
    return log;
  }

  #writeIfDue(): void {
    if (this.#isWriting) return;
    const write = this.#nextWrite();
    if (write === undefined) return;
    const { host } = this.#dependencies;
    this.#isWriting = true;
    // The pause also gives the watch time to show the write.
    void write.catch((error) => this.#failed(error))
      .then(() => host.sleep(retryMs, this.#stopped.signal))
      .then(() => {
        this.#isWriting = false;
        this.#review();
      }, () => {});
  }

  /** Starts the next step that brings the disk and the records in line with the layout. */
  #nextWrite(): Promise<unknown> | undefined {
    const { store, records } = this.#dependencies;
    const { signal } = this.#stopped;
    const layout = this.#known;
    if (store !== undefined && layout !== undefined && layout.generation > this.#noted) {
      return writeLayout(store, this.definition.name, layout)
        .then(() => this.#noted = layout.generation);
    }
    if (!records.isLoaded) return undefined;
    // A restore of the coordination store has undone the switch, unless this view is just stale.
    if (layout !== undefined && layout.generation > records.drop.generation) {
      return records.writeDrop(switchedTo(layout), signal);
    }
    return records.hasEndedGenerations ? records.deleteEndedGenerations(signal) : undefined;
  }

  #failed(error: unknown): void {
    if (this.#stopped.signal.aborted) return;
    const fields = { log: this.definition.name, ...errorFields(error) };
    this.#log.say("warn", "Could not clean up after a change of a log's shards.", fields);
  }
}

function withLayout(
  definition: CompleteDefinition,
  { shards, partitioned }: ShardLayout,
): CompleteDefinition {
  return {
    ...definition,
    shards,
    partitioned,
    get version() {
      return definition.version;
    },
  };
}
