/**
 * The requests about indexes. Each goes to one host, for all the named shards that it leads, and is
 * idempotent. Tuples are the form on the wire.
 *
 * - A term is the encoded values of an index's `on` fields. An entry says that a session has a
 *   term.
 * - A position is an entry's sort key within its term.
 * - A level is how one version of the code sees states: its `stateVersion` and its defaults.
 * - A watch is a live query on a host. A feed is the long poll for the notices of one node's
 *   watches.
 * - A claim records, in the shard that a unique term hashes to, that some shard may have that term.
 *
 * A request's `signature` identifies an index by its definition.
 */
import { shardOfKey } from "@mycnet/protocols/replication/keys";
import type { IndexFault } from "../../../shared/views/index_views.ts";
import type { SessionShards } from "../requests/states.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import type {
  HostAsker,
  RequestAnswer,
  RequestInput,
  ShardsOptions,
} from "../../shards/requests/type_shards.ts";
import type { ShardIndex } from "./catalog.ts";
import type { RangeTuple } from "./encoding.ts";
import type { IndexSpec, StateLevel } from "./spec.ts";

/** The longest wait of a feed's poll, in ms. */
export const pollMs = 10_000;

/** Selects entries of an index, as the caller's level sees them. */
export interface EntriesInput extends StateLevel {
  readonly signature: string;
  /** Names the index in errors. */
  readonly name: string;
  readonly term: string;
  /** If set, it replaces `term`. A session that has several of them is found once. */
  readonly terms?: readonly string[] | undefined;
  readonly range: RangeTuple;
  /** The digest of a program's state schema. Operators send none. */
  readonly schema?: string | undefined;
  /** Set if only the sessions of one partition are wanted. */
  readonly partition?: string | undefined;
}

/** A request for entries in order. */
export interface ScanInput extends EntriesInput {
  readonly isBackward: boolean;
  readonly limit: number;
  /** Asks for the `total` of this range too. */
  readonly counted?: RangeTuple | undefined;
}

/** What a host adds to its answer to a {@linkcode ScanInput}. */
export interface ScanResult {
  readonly total?: number | undefined;
}

/** A request for the positions of the first entries. */
export interface PositionsInput extends ScanInput {
  /** For some shards, the position after which they start. Only release 10 sends it. */
  readonly starts?: readonly (readonly [shard: number, position: string])[];
}

/** The first entries of a host's shards, each with the number of its term in the request. */
export interface HostPositions extends ScanResult {
  readonly items: readonly (readonly [position: string, term: number])[];
  readonly hasMore: boolean;
  /** Always empty. Release 10 needs the field. */
  readonly confirmed: readonly [];
}

/** A request for every `stride`-th position of each shard, up to `limit` of them. */
export interface SamplesInput extends ScanInput {
  readonly stride: number;
}

/** The samples of one shard. */
export interface ShardSamples {
  readonly shard: number;
  readonly positions: readonly string[];
  /** The number of its entries, if they have all been read. */
  readonly count: number | undefined;
}

/** The samples of a host's shards. */
export interface HostSamples extends ScanResult {
  readonly samples: readonly ShardSamples[];
  readonly confirmed: readonly [];
}

/** A request for a page. */
export interface PageInput extends ScanInput {
  /** The host may leave out the other fields of the states. */
  readonly fields?: readonly string[] | undefined;
  /** True if the caller asks again when it finds nothing, so that the answer may lack sessions. */
  readonly isProbe?: boolean;
  /** Set if the caller wants to be told when the page changes. */
  readonly watch?: WatchInput | undefined;
}

/** Names a live query. */
export interface WatchInput {
  readonly feed: string;
  readonly id: number;
  /** Rises with each of its reads. */
  readonly read: number;
}

/** The ids of the watches to read again, and the shards that the host no longer leads. */
export interface Notices {
  readonly changed: number[];
  readonly moved: number[];
}

/** The first sessions of a host's shards. */
export interface HostPage extends ScanResult {
  readonly items: readonly (readonly [position: string, session: ListedSession])[];
  readonly hasMore: boolean;
  /** For a watcher: the instance of its feed. */
  readonly instance?: string | undefined;
}

/** A poll of a feed. */
export interface ChangesInput {
  readonly feed: string;
  readonly instance: string;
  /** The watches that have ended since the last poll. */
  readonly ended: readonly number[];
  /** True if the feed ends, with all its watches. */
  readonly isLast?: boolean;
}

/** Orders the claims and releases of one shard. */
export interface Stamp {
  /** The epoch of the shard's primary. */
  readonly epoch: number;
  /** A counter within that epoch. */
  readonly count: number;
}

/** A {@linkcode Stamp} as requests and rows encode it. */
export type StampTuple = readonly [epoch: number, count: number];

/** A term with the shard that a request is about. */
export type ShardTerm = readonly [shard: number, term: string];

/** Stores or releases claims of the shard `from`. */
export interface ClaimInput {
  readonly signature: string;
  readonly from: number;
  readonly stamp: StampTuple;
  readonly terms: readonly ShardTerm[];
  readonly isRelease: boolean;
  /** The index's state version on that shard. For a release, that of its host if it is higher. */
  readonly stateVersion: number;
  /** True if the answer has to name every other shard that may have the terms. */
  readonly needsAll: boolean;
}

/** The shard that asks whether another has a unique term. */
export interface Claimant {
  readonly shard: number;
  /** The id of its transaction. */
  readonly transaction?: string | undefined;
  /** True if it only looks for duplicates, and so gives way to every change. */
  readonly isPassive?: boolean | undefined;
  /** How its code sees the index. */
  readonly level?: StateLevel | undefined;
}

/** Whether a shard has a unique term. `busy` means that a change is undecided. */
export type Holding = "free" | "busy" | "taken";

/** One shard's part of an index, without its secret. */
export interface ShardIndexStatus extends Omit<ShardIndex, "secret" | "position" | "projections"> {
  readonly shard: number;
  /** The shard's lineage, which changes when it loses data. */
  readonly lineage: number | undefined;
  /** The highest state version of its sessions and its host. */
  readonly newestVersion: number;
  /** True if the shard's host declares it. */
  readonly isDeclared: boolean;
  /** Why it does not answer queries yet. */
  readonly waitsFor: string | undefined;
  /** What an operator has to do about that, if anything. */
  readonly remedy: string | undefined;
  /** From `describe`: some of the sessions that cannot be indexed or migrated. */
  readonly problems: readonly IndexFault[];
  /** From `describe`: some of the unique terms that several sessions have. */
  readonly duplicates: readonly string[];
}

/** One step of the comparison of an index with the sessions. */
export interface CheckStep {
  readonly sessions: number;
  readonly entries: number;
  readonly faults: readonly IndexFault[];
  /** The `after` of the next step. Undefined at the end. */
  readonly next: string | undefined;
}

/** The requests that any in-sync copy can answer, by name. */
export interface IndexQueries {
  page(input: PageInput): HostPage;
  count(input: EntriesInput): number;
  positions(input: PositionsInput): HostPositions;
  /** Only release 10 sends it. */
  samples(input: SamplesInput): HostSamples;
  /** Only release 10 sends it. Null makes that caller ask for the `page` after what it skipped. */
  fetchEntries(input: ScanInput): null;
}

/** The requests that need the permission to read sessions, by name. */
export interface IndexReads extends IndexQueries {
  /** Polls a feed. Returns the ids of the watches to read again, or null for an unknown feed. */
  changes(input: ChangesInput): number[] | Notices | null;
  /**
   * Returns the shards that may have each unique term, or null if that is not known yet.
   * @param input with a `level` and the caller's `IndexHosts.losses`, the result is `"none"` if it
   * is certain that no session has a term.
   */
  claimants(
    input: { signature: string; terms: readonly ShardTerm[]; level?: StateLevel; losses?: string },
  ): (number[] | null | "none")[];
  /** Compares the next part of one shard's index with its sessions. */
  check(input: { signature: string; after: string }): CheckStep;
  describe(input: null): ShardIndexStatus[];
}

/** The requests that need the permission to host the type, by name. */
export interface IndexWrites {
  /** Like `describe`, but without the keys of sessions. */
  status(input: null): ShardIndexStatus[];
  install(input: { specs: readonly IndexSpec[] }): void;
  /**
   * Like `install`, from a host that has started.
   * @param code see `ProjectionSource`.
   */
  announce(input: { specs: readonly IndexSpec[]; code: string }): void;
  /** True once the shards have claimed the unique terms of a level's projection. */
  hasClaimed(input: { signature: string; level: StateLevel }): boolean;
  /**
   * Has the shards store all their claims again.
   * @param ids the `partId` of each shard.
   */
  startRound(input: { signature: string; ids: readonly string[] }): void;
  /** Tells the shards that all have finished that round. */
  endRound(input: { signature: string; ids: readonly string[]; losses?: string }): void;
  /** See `Catalog.noteVersion`. */
  noteVersion(input: { signature: string; stateVersion: number }): void;
  /** Returns the shards that had claimed each term before. */
  claim(input: ClaimInput): number[][];
  /** Returns for each unique term whether a session of its shard has it. */
  holds(input: { signature: string; terms: readonly ShardTerm[]; claimant: Claimant }): Holding[];
  startDrop(input: { signature: string }): void;
  endDrop(input: { signature: string }): void;
  /**
   * @param ids the index's id on each shard. A shard whose id is not among them has started
   * already.
   */
  rebuild(input: { signature: string; ids: readonly string[] }): void;
}

export type IndexRequests = IndexReads & IndexWrites;
export type IndexInput<R extends keyof IndexRequests> = RequestInput<IndexRequests[R]>;
export type IndexResult<R extends keyof IndexRequests> = RequestAnswer<IndexRequests[R]>;

/** Sends requests to the hosts of one type. */
export type IndexHosts = SessionShards & HostAsker<IndexRequests>;

/** Every client of a type can send these requests. Only its static type lacks them. */
export function indexHostsOf(shards: SessionShards): IndexHosts {
  return shards as IndexHosts;
}

/** Like `OpenShards`, for a type that this node hosts. */
export type OpenHosts = (options: ShardsOptions) => Promise<IndexHosts>;

/** Returns the terms whose entries a request asks for. */
export function termsOf({ term, terms }: EntriesInput): readonly string[] {
  return terms ?? [term];
}

/** Returns a term with the shard that stores its claims. */
export function homeOf({ count }: IndexHosts, term: string): ShardTerm {
  return [shardOfKey(term, count), term];
}

/** Asks about some terms, each on its shard, and returns one result for each in their order. */
export async function askAboutTerms<R extends "claimants" | "claim" | "holds">(
  hosts: IndexHosts,
  request: R,
  terms: readonly ShardTerm[],
  inputFor: (terms: readonly ShardTerm[]) => IndexInput<R>,
): Promise<IndexResult<R>[number][]> {
  const termsOn = (shards: readonly number[]) => terms.filter(([shard]) => shards.includes(shard));
  const shards = [...new Set(terms.map(([shard]) => shard))];
  const results = new Map<ShardTerm, IndexResult<R>[number]>();
  for (const answer of await hosts.askHosts(shards, request, (it) => inputFor(termsOn(it)))) {
    termsOn(answer.shards).forEach((term, at) => results.set(term, answer.result[at]));
  }
  return terms.map((it) => results.get(it)!);
}
