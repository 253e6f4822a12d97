/**
 * Test doubles for unique indexes: a shard with one such index, and the answers of the other
 * shards.
 */
import { writeRecord } from "@mycnet/protocols/sessions";
import type { Term } from "../../shards/term/term.ts";
import type { ShardParticipant } from "../../shards/transactions/shard_participant.ts";
import type { StagedWork } from "../../shards/transactions/staging.ts";
import { encodeState } from "../bulk/update.ts";
import type { ShardIndex } from "./catalog.ts";
import { encodeValue } from "./encoding.ts";
import { type Conversion, rowsOfEntries } from "./projected_entries.ts";
import type { ClaimInput, Holding, IndexHosts } from "./requests.ts";
import { writeOf } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import type { IndexSpec } from "./spec.ts";
import { UniqueTerms } from "./unique_terms.ts";

export const spec: IndexSpec = {
  signature: "byName",
  name: "byName",
  on: ["name"],
  orderBy: undefined,
  unique: true,
  plaintextOrder: false,
  stateVersion: 1,
  defaulted: [],
};

export const index: ShardIndex = {
  spec,
  id: "abcdef",
  secret: "secret",
  projections: [],
  position: undefined,
  sessionsRead: 0,
  filled: spec,
  isDropping: false,
  round: undefined,
  claimedRound: undefined,
  migrations: 0,
  hasAllClaims: true,
};

/** The term of a session whose name is "ada". */
export const ada: string = encodeValue("ada");

/** A shard with that index. Its rows are those of the primary's `term` that it is given. */
export class ClaimingShard {
  readonly staged: StagedWork[] = [];
  /** The ids of the transactions that were aborted. */
  readonly wounded: string[] = [];
  /** The other shards that have claimed every term, and what they say about it. */
  readonly rivals: Map<number, Holding> = new Map();
  /** The claims and releases that were sent, as in "release <term>". */
  readonly sent: string[] = [];
  readonly catalog: { active: ShardIndex[] } = { active: [index] };
  readonly indexes: ShardIndexes;
  readonly unique: UniqueTerms;
  readonly hosts: IndexHosts;

  constructor(term: Term) {
    let stamps = 0;
    const indexes = {
      term,
      type: { host: {}, stateVersion: 1 },
      catalog: this.catalog,
      isWritable: true,
      nextStamp: () => ++stamps,
      newestVersion: () => 1,
    };
    const transactions: Partial<ShardParticipant> = {
      staged: () => this.#staged(),
      wound: (id) => void this.wounded.push(id),
    };
    const askHosts = (
      shards: number[],
      request: "claim" | "holds",
      inputFor: (shards: number[]) => ClaimInput,
    ) => Promise.resolve([{ shards, result: this.#answer(request, inputFor(shards)) }]);
    this.indexes = indexes as unknown as ShardIndexes;
    this.unique = new UniqueTerms(this.indexes, transactions as ShardParticipant);
    this.hosts = { count: 4, askHosts } as unknown as IndexHosts;
  }

  /** Stores the entries of a session. */
  hold(key: string, terms: string[], conversions: Conversion[] = []): void {
    const rows = rowsOfEntries(index, key, { stored: { terms, order: "" }, conversions });
    this.indexes.term.write(Array.from(rows, ([row, value]) => writeOf(row, value)));
  }

  /** Has a transaction give a session a name, and write a row that is no session. */
  stage(id: string, key: string, name: string, isPrepared = false): void {
    const state = encodeState({ name });
    const record = { stateVersion: 1, state, usedAt: 0, timers: [], events: undefined };
    const row = writeRecord(key, record, Infinity);
    this.staged.push({ id, isPrepared, rows: [{ ...row, key: "other" }, row] });
  }

  *#staged(): Generator<StagedWork> {
    yield* this.staged;
  }

  #answer(request: "claim" | "holds", { terms, isRelease }: ClaimInput): unknown[] {
    if (request === "holds") return terms.map(([shard]) => this.rivals.get(shard));
    for (const [, term] of terms) this.sent.push(`${isRelease ? "release" : "claim"} ${term}`);
    return terms.map(() => [...this.rivals.keys()]);
  }
}
