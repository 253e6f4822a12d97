/** Checks a whole backup file, and selects the part of it that a restore is asked for. */
import { entrySize } from "@mycnet/protocols/coordination";
import {
  type BackupSummary,
  didYouMean,
  MycnetError,
  type RestoreOptions,
} from "../../../core/mod.ts";
import type {
  HeaderBlock,
  RecordsBlock,
  ResultImage,
  SessionImage,
  SessionsBlock,
} from "../../shared/backup/blocks.ts";
import type { FileBlock } from "../../shared/backup/file.ts";
import {
  type Period,
  periodFromTuple,
  type RestoreComparison,
} from "../shared/partial_restores.ts";
import { summarize } from "../../shared/backup/summary.ts";
import { treeRowBytes } from "./row_size.ts";

/** The most bytes of one session's idempotency results that go back with it. */
const maxResultBytes = 1024 * 1024;

/** What a file has of one type. */
export interface TypeContents {
  /** The bytes of its keys and values, and the space that they take in each layout on disk. */
  bytes: number;
  treeBytes: number;
  sessions: number;
  /** The highest one of its sessions. */
  stateVersion: number;
  /** See `SessionsBlock.lastEvent`. */
  lastEvent: number;
}

/** The selected part of a file. */
export interface RestorePlan {
  readonly summary: BackupSummary;
  readonly contents: ReadonlyMap<string, TypeContents>;
  /** The file's types that are not selected. */
  readonly otherTypes: readonly string[];
  /** The tables of the primary tier, and the bytes that each counts against Raft's quota. */
  readonly tables: readonly string[];
  readonly tableBytes: ReadonlyMap<string, number>;
  /** The latent stores, which every node holds in memory anyway. */
  readonly latent: readonly RecordsBlock[];
  /** A block without records for each store that the file lists as empty. */
  readonly emptyStores: readonly RecordsBlock[];
  readonly undonePeriods: readonly Period[];
  /** The comparison of each selected type, in case it has an engine. */
  readonly comparisons: ReadonlyMap<string, RestoreComparison>;
  /** The session, if only one is restored, and its idempotency results unless they are too many. */
  readonly image?: SessionImage | undefined;
  readonly results?: readonly ResultImage[] | undefined;
}

/** @throws `invalid_argument` for options that do not go together. */
export function checkSelection(options: RestoreOptions): void {
  const problem = selectionProblem(options);
  if (problem !== undefined) throw new MycnetError("invalid_argument", problem);
}

function selectionProblem(options: RestoreOptions): string | undefined {
  const { types, key, paused, lost, stores, overwrite } = options;
  if (types?.length === 0) return "types: name at least one, or leave it out to restore everything";
  if (key !== undefined && types?.length !== 1) return "key: needs exactly one type";
  if (key !== undefined && paused) {
    return "paused: applies to whole types, so it cannot go with a key";
  }
  if (lost && (types !== undefined || stores || overwrite)) {
    return "lost: selects the data by itself, so it cannot go with types, stores or overwrite";
  }
  if (options.lostNodes?.length && !lost) return "lostNodes: needs lost";
  if (stores && types !== undefined) return "stores: cannot go with types; restore them separately";
}

/** Returns the part of a whole file's plan that has only these types. */
export function selectTypes(plan: RestorePlan, types: readonly string[]): RestorePlan {
  const all = plan.summary.types;
  const selected = all.filter((it) => types.includes(it.name));
  return {
    ...plan,
    summary: { ...plan.summary, types: selected, stores: [], cronJobs: 0, routingRules: 0 },
    otherTypes: all.map((it) => it.name).filter((it) => !types.includes(it)),
    tables: [],
    tableBytes: new Map(),
    latent: [],
    emptyStores: [],
  };
}

/** Returns the part of a whole file's plan that has only the primary tier. */
function selectStores(plan: RestorePlan): RestorePlan {
  const { tables, tableBytes, summary: { cronJobs } } = plan;
  const stores = plan.summary.stores.filter((it) => tables.includes(`store/${it.name}`));
  const emptyStores = plan.emptyStores.filter((it) => it.tier === "primary");
  const rest = selectTypes(plan, []);
  const summary = { ...rest.summary, stores, cronJobs };
  return { ...rest, summary, tables, tableBytes, emptyStores };
}

/** @throws as `readBlocks`; `not_found` if the file lacks a type or the key. */
export async function planRestore(
  blocks: AsyncIterable<FileBlock>,
  options: RestoreOptions,
  newComparison: (() => RestoreComparison) | undefined,
): Promise<RestorePlan> {
  const { types, key, signal } = options;
  const found = new FileContents(options, newComparison);
  const whole = await summarize(blocks, (block) => {
    signal?.throwIfAborted();
    if (block.kind === "sessions") found.addSessions(block);
    else if (types === undefined) found.addStores(block);
    if (block.kind === "header") found.addHeader(block);
  });
  const { contents, tableBytes, latent, emptyStores, undonePeriods, comparisons, image } = found;
  const plan = {
    summary: whole,
    otherTypes: [],
    contents,
    tables: [...tableBytes.keys()],
    tableBytes,
    latent,
    emptyStores,
    undonePeriods,
    comparisons,
  };
  if (types === undefined) return options.stores ? selectStores(plan) : plan;
  const names = whole.types.map((it) => it.name);
  const missing = types.find((it) => !names.includes(it));
  if (missing !== undefined) throw lacks(`type "${missing}"${didYouMean(missing, names)}`);
  if (key !== undefined && !image) throw lacks(`session ${JSON.stringify(key)} of "${types[0]}"`);
  const selection = selectTypes(plan, types);
  const counted = selection.summary.types.map((it) => image ? { ...it, sessions: 1 } : it);
  const results = found.resultBytes > maxResultBytes ? undefined : found.results;
  return { ...selection, summary: { ...selection.summary, types: counted }, image, results };
}

/** Gathers the parts of a plan from a file's blocks. */
class FileContents {
  readonly contents = new Map<string, TypeContents>();
  readonly tableBytes = new Map<string, number>();
  readonly latent: RecordsBlock[] = [];
  readonly emptyStores: RecordsBlock[] = [];
  readonly comparisons = new Map<string, RestoreComparison>();
  readonly results: ResultImage[] = [];
  resultBytes = 0;
  undonePeriods: readonly Period[] = [];
  image: SessionImage | undefined;
  readonly #options: RestoreOptions;
  readonly #newComparison: (() => RestoreComparison) | undefined;

  constructor(options: RestoreOptions, newComparison: (() => RestoreComparison) | undefined) {
    this.#options = options;
    this.#newComparison = newComparison;
  }

  addHeader({ types, undonePeriods = [] }: HeaderBlock): void {
    this.undonePeriods = undonePeriods.map(periodFromTuple);
    if (this.#newComparison === undefined) return;
    for (const type of types) this.comparisons.set(type, this.#newComparison());
  }

  addStores(block: HeaderBlock | RecordsBlock): void {
    if (block.kind === "header") {
      for (const [tier, table] of block.emptyStores ?? []) {
        this.emptyStores.push({ kind: "records", tier, table, records: [] });
      }
    } else if (block.tier === "latent") this.latent.push(block);
    else {
      const { table, records } = block;
      const bytes = records.reduce(
        (sum, [key, value]) => sum + entrySize({ table, key, value }),
        0,
      );
      this.tableBytes.set(table, (this.tableBytes.get(table) ?? 0) + bytes);
    }
  }

  addSessions({ type, sessions, results, lastEvent }: SessionsBlock): void {
    const { types, key: onlyKey } = this.#options;
    if (types?.includes(type) === false) return;
    const own = this.contents.getOrInsert(type, {
      treeBytes: 0,
      sessions: 0,
      bytes: 0,
      stateVersion: 0,
      lastEvent: 0,
    });
    own.lastEvent = Math.max(own.lastEvent, lastEvent);
    for (const image of sessions) {
      const [key, stateVersion, state, , , timers = [], [, , events] = [0, 0, []]] = image;
      if (onlyKey !== undefined && key !== onlyKey) continue;
      if (key === onlyKey) this.image = image;
      this.comparisons.get(type)?.add(image);
      own.sessions++;
      own.stateVersion = Math.max(own.stateVersion, stateVersion);
      addRow(own, key, timers.reduce((sum, [, , , input]) => sum + input.length, state.length));
      for (const event of events) addRow(own, key, event.length);
    }
    for (const result of results) {
      const [key, idempotencyKey, , value] = result;
      addRow(own, key + idempotencyKey, value.length);
      if (key !== onlyKey) continue;
      this.resultBytes += idempotencyKey.length + value.length;
      if (this.resultBytes <= maxResultBytes) this.results.push(result);
    }
  }
}

function addRow(contents: TypeContents, key: string, valueBytes: number): void {
  contents.bytes += key.length + valueBytes;
  contents.treeBytes += treeRowBytes(key.length, valueBytes);
}

function lacks(what: string): MycnetError {
  return new MycnetError("not_found", `the backup has no ${what}`, {
    remedy:
      "Nothing was changed. `mycnet backup verify` and `mycnet backup export` show what it has.",
  });
}
