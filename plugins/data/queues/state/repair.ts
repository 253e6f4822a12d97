/**
 * Makes the queues of a shard consistent after some of its rows were lost with a damaged disk, and
 * an operator has chosen to go on without them.
 *
 * The rows of the jobs are the truth. The indexes, the counts and the keys' rows are derived from
 * them again, and whatever is gone is reported. Temporary `repair/<key>` rows add up each key's
 * jobs, so that memory does not grow with the queue.
 *
 * A job's `place` names its row in the index of its state, and ends with a rising position. A
 * waiting job with a key has a second such row, its `agePlace`.
 */
import { encode } from "@mycnet/protocols/codec";
import { isBundle } from "../../shards/engines/bundles.ts";
import type { DamagedShard } from "../../shards/engines/engine.ts";
import { visitKeys } from "../../shards/engines/repair.ts";
import { Table } from "../../shards/engines/table.ts";
import type { RepairSteps } from "../../shards/repair/damaged_rows.ts";
import { settingsOf } from "../../shared/jobs.ts";
import {
  finishedStates,
  indexTupleOf,
  isFinished,
  type Job,
  jobLayout,
  Jobs,
  type Meta,
  newMeta,
  positionOf,
  queueBundling,
  readMeta,
} from "./jobs.ts";
import { Keys, type KeyState } from "./keys.ts";
import { jobLabel, stateOf } from "./place.ts";

const indexes = ["waiting", "delayed", "running", ...finishedStates, "keyed"];
/** A new or deleted queue may have these rows, although it has no row `meta`. */
const rowsWithoutMeta = /^(staged|from|outcome)\//;
const inputLost = "its input was lost with a damaged disk";

/** Repairs all queues of a shard. */
export function* repairQueues(shard: DamagedShard): RepairSteps {
  for (const key of shard.lostKeys("")) {
    const text = describeRow(key);
    if (text !== undefined) shard.report(text);
    yield;
  }
  let after = "";
  while (true) {
    const [row] = shard.scan("", after);
    if (row === undefined) return;
    const [key] = row;
    const [name] = key.split("/", 1);
    yield* new QueueRepair(shard, name).run();
    after = `${name}/~`; // Sorts after all rows of this queue.
  }
}

/** Says what was lost with a row. Returns undefined if the row can be derived from others. */
function describeRow(key: string): string | undefined {
  const [queue, kind, ...rest] = key.split("/");
  const id = rest.join("/");
  switch (kind) {
    case "meta":
      return settingsLabel(queue);
    case "job":
      return isBundle(queueBundling, key)
        ? `the jobs of "${queue}" whose ids start with ${JSON.stringify(id.slice(0, -1))}`
        : jobLabel(queue, id);
    case "next":
      return replacementLabel(queue, id);
    case "outcome": {
      const [workflow] = rest;
      return `the outcome of a job of "${queue}" that "${workflow}" waits for: it is asked for again`;
    }
    case "id":
      if (id.startsWith("@")) return `the record of which client added a job to "${queue}"`;
      return `the record that ${jobLabel(queue, id)} was added: that id can be added again`;
    case "staged":
      return `the jobs that the transaction ${id} added to "${queue}"`;
    case "from":
      return `the record of the last jobs that sessions delivered to "${queue}": ` +
        "an unconfirmed delivery may be added again";
  }
}

function replacementLabel(queue: string, id: string): string {
  return `the replacement of ${jobLabel(queue, id)}`;
}

function settingsLabel(queue: string): string {
  return `the settings, totals and pause of the queue "${queue}": ` +
    "it is not paused, and has default settings until a worker or adder gives its own";
}

/** The repair of one queue. Its generators yield between rows, so that other work can run. */
class QueueRepair {
  readonly #shard: DamagedShard;
  readonly #name: string;
  readonly #table: Table;
  /** Undefined if the row `meta` was lost, or never existed. */
  readonly #storedMeta: Meta | undefined;
  readonly #jobs: Jobs;
  readonly #keys: Keys;

  constructor(shard: DamagedShard, name: string) {
    this.#shard = shard;
    this.#name = name;
    this.#table = new Table(shard, name, [jobLayout]);
    this.#storedMeta = readMeta(this.#table);
    const fresh = newMeta(settingsOf({ queue: { version: 1 } }));
    const meta = { ...fresh, ...this.#storedMeta, counts: fresh.counts, unread: fresh.unread };
    this.#jobs = new Jobs(this.#table, meta);
    this.#keys = new Keys(this.#jobs);
  }

  *run(): RepairSteps {
    const table = this.#table;
    const jobs = this.#jobs;
    if (this.#storedMeta === undefined) {
      const keys = Iterator.from(this.#shard.keys(`${this.#name}/`));
      if (keys.every((it) => rowsWithoutMeta.test(it))) return;
      this.#shard.report(settingsLabel(this.#name));
    }
    // Delete the derived rows that are stale, or whose jobs are gone.
    yield* this.#visit("repair/", (key) => table.set(`repair/${key}`, undefined));
    yield* this.#visit("expiry/", (key) => table.set(`expiry/${key}`, undefined));
    for (const index of indexes) {
      yield* this.#visit(`${index}/`, (key) => this.#dropStaleEntry(`${index}/${key}`));
    }
    yield* this.#visit("input/", (id) => this.#dropOrphanedInput(id));
    // Rebuild the indexes and the counts.
    yield* this.#visit("job/", (id) => this.#recount(jobs.get(id)!));
    jobs.saveMeta();
    table.flush(undefined);
    // Rebuild the keys' rows, first those of the keys without jobs.
    yield* this.#visitAndSaveMeta("key/", (key) => {
      if (table.get(`repair/${key}`) === undefined) this.#replaceKeyState(key);
    });
    yield* this.#visitAndSaveMeta("repair/", (key) => this.#replaceKeyState(key));
    // Handle lost inputs and orphaned replacements, and schedule the expiry of known ids again.
    yield* this.#visitAndSaveMeta("job/", (id) => this.#failIfInputLost(jobs.get(id)!));
    yield* this.#visit("next/", (id) => this.#dropOrphanedReplacement(id));
    yield* this.#visitAndSaveMeta("id/", (id) => jobs.expireAt(`id/${id}`, table.get(`id/${id}`)!));
  }

  /** Calls `visit` with the rest of each key that has a prefix. */
  #visit(prefix: string, visit: (key: string) => void): RepairSteps {
    return visitKeys(this.#table, this.#shard.keys(`${this.#name}/${prefix}`), visit);
  }

  /** Like `#visit`, for changes that count in `meta`. */
  #visitAndSaveMeta(prefix: string, change: (key: string) => void): RepairSteps {
    return this.#visit(prefix, (key) => {
      change(key);
      if (this.#table.bufferedBytes > 0) this.#jobs.saveMeta();
    });
  }

  /** Deletes an index row unless its job exists and is listed there. */
  #dropStaleEntry(place: string): void {
    const { id } = this.#jobs.entryAt(place)!;
    const job = this.#jobs.get(id);
    if (job === undefined) this.#shard.report(jobLabel(this.#name, id));
    if (job?.place !== place && job?.agePlace !== place) this.#table.set(place, undefined);
  }

  #dropOrphanedInput(id: string): void {
    if (this.#jobs.get(id) !== undefined) return;
    this.#shard.report(jobLabel(this.#name, id));
    this.#table.set(`input/${id}`, undefined);
  }

  #dropOrphanedReplacement(id: string): void {
    if (this.#jobs.get(id)?.attempt?.isReplaced) return;
    this.#shard.report(replacementLabel(this.#name, id));
    this.#table.set(`next/${id}`, undefined);
  }

  /** Counts a job, and gives it back its index rows. */
  #recount(job: Job): void {
    const table = this.#table;
    const { meta } = this.#jobs;
    const isBehindKey = job.place.startsWith("waiting/key/");
    this.#jobs.count(job.place, 1);
    if (this.#storedMeta === undefined) meta.totals.added++;
    const tuple = indexTupleOf(job);
    for (const place of [job.place, job.agePlace]) {
      if (place === undefined) continue;
      if (table.get(place) === undefined) table.set(place, tuple);
      meta.sequence = Math.max(meta.sequence, positionOf(place));
    }
    if (job.holdsKey || isBehindKey) this.#countForKey(job, isBehindKey);
  }

  /**
   * Counts a job among its key's holders, or widens the key's line to include the job's position.
   */
  #countForKey(job: Job, isBehindKey: boolean): void {
    const table = this.#table;
    const row = `repair/${job.key}`;
    const state = table.get<KeyState>(row) ?? { holders: 0, head: 0, tail: 0 };
    if (isBehindKey) {
      const position = positionOf(job.place);
      const isFirst = state.tail === 0;
      state.head = isFirst ? position : Math.min(state.head, position);
      state.tail = Math.max(state.tail, position + 1);
    } else state.holders++;
    table.set(row, state);
  }

  /** Replaces a key's row by the sums in its temporary row, and deletes that. */
  #replaceKeyState(key: string): void {
    const state = this.#table.get<KeyState>(`repair/${key}`) ?? { holders: 0, head: 0, tail: 0 };
    this.#table.set(`repair/${key}`, undefined);
    this.#keys.replaceState(key, state, this.#shard.time);
  }

  /** Fails a job whose input is gone. */
  #failIfInputLost(job: Job): void {
    const jobs = this.#jobs;
    const { time } = this.#shard;
    if (jobs.inputOf(job) !== undefined) return;
    const consequence = isFinished(job) ? `stays ${stateOf(job)}` : "has failed";
    this.#shard.report(`the input of ${jobLabel(this.#name, job.id)}: the job ${consequence}`);
    job.input = encode(null);
    job.isInputLost = true;
    if (isFinished(job)) return jobs.save(job);
    const node = job.attempt?.worker.node ?? "";
    job.failures = [...job.failures ?? [], { node, kind: "fatal", reason: inputLost, at: time }];
    job.attempt = undefined;
    job.unreadable = undefined;
    jobs.move(job, `failed/${jobs.next()}`, time);
    this.#keys.release(job, time);
    jobs.meta.totals.failed++;
  }
}
