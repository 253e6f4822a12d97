/**
 * Opens and closes the generations of one log on this node.
 *
 * During a resharding two are open: the one that serves, and the planned one that is being filled.
 *
 * The _defined_ generation has the shards that the program's definition asks for. It opens before
 * the log's records in the coordination store are known, and closes by itself if they name a later
 * generation. A generation that resharding has made has a layout instead: its number, and its
 * number of shards. This class opens and closes those.
 *
 * The records may be unknown at a start, or outdated after a restore of the coordination store. So
 * the node also keeps the layout in a file, and the later of the two layouts counts.
 *
 * For example, a new log has the defined generation 0. A resharding plans generation 1, and both
 * are open. At the switch, 0 closes and 1 serves. A drop then ends 1, and the next defined
 * generation opens. It has a higher number, but like every defined one it is under `definedId` in
 * `#open`.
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

/** The pause after each write to the records or to the layout file, in ms. */
const writePauseMs = 1000;
/** The `layoutId` of the defined generation. That of any other is its generation's number. */
const definedId = 0;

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
  /** The drop record according to which sweeper.ts has deleted older copies here, if it has. */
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
  readonly #logger: RateLimitedLogger;
  /** The open generations, by `layoutId`. */
  readonly #open = new Map<number, LogHost>();
  readonly #stopped = new AbortController();
  readonly #recordsWatch: Disposable;
  #serving: LogHost;
  /** The latest layout that this node has seen serve. */
  #knownLayout: ShardLayout | undefined;
  /** The generation of the layout in this node's layout file (journal/layout_file.ts). */
  #storedGeneration = 0;
  /** True during a write and the pause after it. */
  #isWriting = false;

  constructor(dependencies: GenerationsDependencies) {
    this.#dependencies = dependencies;
    this.definition = dependencies.definition;
    this.#logger = new RateLimitedLogger(dependencies.host);
    this.#knownLayout = dependencies.swept?.layout;
    this.#serving = this.#startDefined((journalled) => this.#chooseDefinedGeneration(journalled));
    this.#recordsWatch = dependencies.records.onChange(() => this.#reconcile());
  }

  /**
   * The generation that serves. After a switch, that is the old one until the new one has opened.
   */
  get serving(): LogHost {
    return this.#serving;
  }

  readonly primary = (shard: number): ShardPrimary | undefined => this.#serving.primary(shard);
  readonly notReady = (): string | undefined => this.#serving.notReady();
  readonly hostingProblem = (): string | undefined => this.#serving.problem;

  async [Symbol.asyncDispose](): Promise<void> {
    this.#recordsWatch[Symbol.dispose]();
    this.#stopped.abort(new MycnetError("closed", "this node stopped hosting the log"));
    await Promise.all(Array.from(this.#open.values(), (it) => it[Symbol.asyncDispose]()));
  }

  /** The layout that should serve. It is `#knownLayout` if the records are older than that. */
  get #currentLayout(): ShardLayout | undefined {
    const { drop } = this.#dependencies.records;
    return layoutId(this.#knownLayout) > drop.generation ? this.#knownLayout : drop.layout;
  }

  /**
   * Returns the number of the defined generation, or undefined if a resharding has replaced it.
   * @param journalled the latest defined generation of which this node has a journal.
   */
  async #chooseDefinedGeneration(journalled: number): Promise<number | undefined> {
    const { store, records, swept } = this.#dependencies;
    const inFile = store && await readLayout(store, this.definition.name);
    this.#storedGeneration = layoutId(inFile);
    if (layoutId(inFile) > layoutId(this.#knownLayout)) this.#knownLayout = inFile;
    const withoutLayout = [records.drop, swept].filter((it) => it?.layout === undefined);
    const latestDefined = Math.max(journalled, ...withoutLayout.map((it) => it?.generation ?? 0));
    if (layoutId(this.#currentLayout) > latestDefined) return undefined;
    this.#knownLayout = undefined; // A drop has ended any resharded generation.
    return latestDefined;
  }

  /** Opens the generations that the records name, and closes the resharded ones that have ended. */
  #reconcile(): void {
    const { records, isClosing } = this.#dependencies;
    if (this.#stopped.signal.aborted || isClosing()) return;
    const layout = this.#currentLayout;
    const currentId = layoutId(layout);
    const { plan } = records.drop;
    for (const [id, log] of this.#open) {
      const hasEnded = id !== definedId && id !== currentId && id !== plan?.generation;
      if (hasEnded) log.abandon();
    }
    this.#openCurrent(layout);
    this.#serving = this.#open.get(currentId) ?? this.#serving;
    if (plan !== undefined && plan.generation > currentId) this.#openPlanned(plan);
    if (this.#open.has(currentId)) this.#knownLayout = layout;
    this.#writeIfDue();
  }

  #openCurrent(layout: ShardLayout | undefined): void {
    const { records } = this.#dependencies;
    // A defined generation that is over closes by itself first, and `#reconcile` then runs again.
    if (this.#open.has(layoutId(layout)) || this.#open.has(definedId)) return;
    if (layout !== undefined) this.#startResharded(layout);
    else this.#startDefined(() => records.drop.layout ? undefined : records.drop.generation);
  }

  #openPlanned(plan: ShardLayout): void {
    if (this.#open.has(plan.generation) || this.#serving.hasOtherDefinition) return;
    this.#startResharded(plan);
  }

  #startDefined(chooseGeneration: GenerationParts["chooseGeneration"]): LogHost {
    const { definition, records, start } = this.#dependencies;
    const closed = () => this.#handleClosed(undefined);
    const log = start({ definition, layout: undefined, records, chooseGeneration, closed });
    this.#open.set(definedId, log);
    return log;
  }

  #startResharded(layout: ShardLayout): void {
    const { definition, records, follow, start } = this.#dependencies;
    const watched = new AbortController();
    // `#startNextWrite` writes through `records`, which must then watch for restores of the store.
    // While the defined generation is open, it runs that watch.
    records.watchAsWriter(watched.signal);
    const log = start({
      definition: withLayout(definition, layout),
      layout,
      records: follow(layout, watched.signal),
      chooseGeneration: () => layout.generation,
      closed: () => {
        watched.abort();
        this.#handleClosed(layout);
      },
    });
    this.#open.set(layoutId(layout), log);
  }

  #handleClosed(layout: ShardLayout | undefined): void {
    const { retire } = this.#dependencies;
    this.#open.delete(layoutId(layout));
    if (!this.#stopped.signal.aborted) retire?.(layout).catch((it) => this.#logFailure(it));
    this.#reconcile();
  }

  #writeIfDue(): void {
    if (this.#isWriting) return;
    const write = this.#startNextWrite();
    if (write === undefined) return;
    const { host } = this.#dependencies;
    this.#isWriting = true;
    // The pause also gives the watch time to show the write.
    void write.catch((error) => this.#logFailure(error))
      .then(() => host.sleep(writePauseMs, this.#stopped.signal))
      .then(() => {
        this.#isWriting = false;
        this.#reconcile();
      }, () => {});
  }

  /** Starts the next step that brings the disk and the records in line with the layout. */
  #startNextWrite(): Promise<unknown> | undefined {
    const { store, records } = this.#dependencies;
    const { signal } = this.#stopped;
    const layout = this.#knownLayout;
    if (store !== undefined && layout !== undefined && layout.generation > this.#storedGeneration) {
      return writeLayout(store, this.definition.name, layout)
        .then(() => this.#storedGeneration = layout.generation);
    }
    if (!records.isLoaded) return undefined;
    // A restore of the coordination store has undone the switch, unless this view is just stale.
    if (layout !== undefined && layout.generation > records.drop.generation) {
      return records.writeDrop(switchedTo(layout), signal);
    }
    return records.hasEndedGenerations ? records.deleteEndedGenerations(signal) : undefined;
  }

  #logFailure(error: unknown): void {
    if (this.#stopped.signal.aborted) return;
    const fields = { log: this.definition.name, ...errorFields(error) };
    this.#logger.say("warn", "Could not clean up after a change of a log's shards.", fields);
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
