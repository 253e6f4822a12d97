/**
 * Opens this node's copies of a log, and checks that they are the ones that the log's records in
 * the coordination store describe. They may differ in two ways:
 * - The log was dropped or resharded, which starts a new generation of its shards. The copies of
 *   the old generation are then closed.
 * - The program defines the log differently than it was created, a _mismatch_. The copies are then
 *   left untouched, and are not used.
 */
import type { ShardRecord } from "@mycnet/protocols/replication";
import { codeOf, errorFields, partsOf, type ShardState, textOf } from "../../../../core/mod.ts";
import { latestGeneration } from "../journal/files.ts";
import type { CompleteDefinition } from "../placement/context.ts";
import { isLive } from "../records/generations.ts";
import type { LogContext } from "./context.ts";
import { answerDrop } from "./drop_answer.ts";

/** The pause before a disk that was not available is opened again, in ms. */
const reopenMs = 1000;

/** What the attempts to open the copies have opened so far. A retry keeps it. */
interface OpenedParts {
  hasJournal: boolean;
  readonly states: ShardState[];
}

/** The copies of one generation of a log. */
export class LocalCopies {
  readonly #log: LogContext;
  readonly #closeDropped: () => Promise<void>;
  /** The generation of the copies. Undefined until `open` has chosen it. */
  generation: number | undefined;
  isOpen = false;
  /** Why the copies cannot be opened or closed. */
  problem: string | undefined;
  /** Caches whether `mismatch` is set, because `takesMessages` is read for every batch. */
  #isMismatched = false;
  #isAnsweringDrop = false;

  constructor(log: LogContext, closeDropped: () => Promise<void>) {
    this.#log = log;
    this.#closeDropped = closeDropped;
  }

  /**
   * True if the records are known, and describe the generation of this node's copies. That is
   * independent of `isOpen`, since the copies open without waiting for the records.
   */
  get isCurrent(): boolean {
    const { isLoaded, drop } = this.#log.records;
    return isLoaded && isLive(drop, this.generation) && drop.phase !== "deleting";
  }

  /** Describes a definition that differs from the one that the log was created with. */
  get mismatch(): string | undefined {
    const isRecorded = isLive(this.#log.records.drop, this.generation);
    const stored = isRecorded ? this.#log.records.get(0) : undefined;
    // The record of shard 0 fixes the definition. The store's is compared, and also the one that
    // this node has adopted or read from its journal.
    return mismatchOf(this.#log.definition, stored) ??
      mismatchOf(this.#log.definition, this.#log.replicator.shards[0].record);
  }

  /** True if batches from other hosts can be applied. */
  get takesMessages(): boolean {
    return this.isOpen && !this.#isMismatched;
  }

  /** Call this when the records have changed. */
  handleRecords(): void {
    this.#isMismatched = this.mismatch !== undefined;
    this.reviewDrop();
  }

  /** Opens the journal and the states, and retries while the disk is not available. */
  async open(): Promise<void> {
    const { host, signal } = this.#log;
    const opened: OpenedParts = { hasJournal: false, states: [] };
    while (!signal.aborted) {
      try {
        return await this.#openRemaining(opened);
      } catch (error) {
        this.#reportOpenFailure(error);
        const mayRecover = codeOf(error) === "unavailable" || codeOf(error) === "already_exists";
        if (!mayRecover) return;
        await host.sleep(reopenMs, signal).catch(() => {});
      }
    }
  }

  async #openRemaining(opened: OpenedParts): Promise<void> {
    const { signal, replicator, definition } = this.#log;
    const { storage, layout, chooseGeneration, open: openState } = this.#log.dependencies;
    // The journal is read without waiting for the records, which rarely name another generation.
    this.generation ??= await chooseGeneration(
      storage ? await latestGeneration(storage.store, definition.name) : 0,
    );
    // A resharding has replaced the shards of the program's definition.
    if (this.generation === undefined) return this.abandonGeneration();
    if (!opened.hasJournal) await replicator.open(this.generation, layout !== undefined);
    opened.hasJournal = true;
    for (let shard = opened.states.length; shard < replicator.shards.length; shard++) {
      opened.states.push(await openState(shard, this.generation, layout));
    }
    // Under another definition the states would not match, and the copies would count as lost.
    if (this.mismatch === undefined && !signal.aborted) await replicator.attach(opened.states);
    this.#finishOpening();
  }

  #finishOpening(): void {
    if (this.#log.signal.aborted) return;
    this.problem = undefined;
    if (this.mismatch !== undefined) return this.logMismatch();
    this.#isMismatched = false;
    this.isOpen = true;
    this.#log.planLater();
  }

  #reportOpenFailure(error: unknown): void {
    const { remedy = "" } = partsOf(error, "remedy");
    this.problem = `it cannot be opened: ${textOf(error)}. ${remedy}`.trim();
    const fields = { log: this.#log.definition.name, ...errorFields(error), remedy };
    this.#log.logger.say("error", "Could not open the shards of a replication log.", fields);
  }

  /** Takes part in a drop, and closes the log if its generation is over. */
  reviewDrop(): void {
    const { records, signal, dependencies: { self, layout } } = this.#log;
    const generation = this.generation;
    if (!records.isLoaded || generation === undefined || signal.aborted) return;
    const { drop } = records;
    const isServing = drop.generation === generation;
    // A resharded generation that does not serve is being filled, or `LogGenerations` closes it.
    if (layout !== undefined && !isServing) return;
    if (drop.generation > generation) return this.abandonGeneration();
    // Either a drop is in progress, or a restore of the store has undone one.
    const needsAnswer = drop.phase !== undefined || !isServing;
    if (!needsAnswer || this.#isAnsweringDrop) return;
    this.#isAnsweringDrop = true;
    answerDrop(records, { node: self.node, generation }, signal)
      .catch((error) => this.#log.logFailedChange(error)).then((outcome) => {
        this.#isAnsweringDrop = false;
        if (outcome === "abandon") this.abandonGeneration();
      });
  }

  /** Logs why the definition is refused. */
  logMismatch(): void {
    const fields = { log: this.#log.definition.name, reason: this.mismatch };
    this.#log.logger.say("error", "This node cannot host a replication log.", fields);
  }

  /** Closes the log without a handover. */
  abandonGeneration(): void {
    this.#closeDropped().catch((error) => {
      this.problem = `its dropped copies cannot be closed: ${textOf(error)}; restart the node`;
    });
  }
}

function mismatchOf(
  { shards, durability, partitioned }: CompleteDefinition,
  stored: ShardRecord | undefined,
): string | undefined {
  if (stored !== undefined && (stored.partitioned ?? false) !== partitioned) {
    return `it is defined here with partitioned: ${partitioned}, but was created with ` +
      `${!partitioned}; restore that value and restart, and then change it with \`mycnet sessions reshard\``;
  }
  if (!stored || (stored.shards === shards && stored.durability === durability)) return undefined;
  const nextStep = stored.durability === durability
    ? "and restart; `mycnet sessions reshard` then changes a session type's shards"
    : "or use a new name";
  return `it is defined here with ${shards} shards and durability "${durability}", but was ` +
    `created with ${stored.shards} and "${stored.durability}"; restore those values, ${nextStep}`;
}
