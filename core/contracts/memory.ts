/**
 * Memory that outlives its machine, in three layers.
 *
 * A *memory exchange* moves pages to another node. *Replication* decides which node holds a memory as
 * its primary and which as its backup, wherever the bytes live. A *region* is such a memory for a
 * program. A page has 4096 bytes, and pages are numbered from 0.
 */
import { type Topic, topic } from "../kernel/host.ts";
import { type Capability, capability } from "../kernel/plugin.ts";

// The exchange.

/** The links to a node that go by one address. */
export interface WayStatus {
  /** `scheme://...`, straight or through a relay. */
  readonly address: string;
  /** How many are up. */
  readonly links: number;
  /** Of the best link. A degraded one gets half its load, a failed one none. */
  readonly health: "healthy" | "degraded" | "failed";
  /** Bytes a second that were acknowledged in the latest interval. */
  readonly throughput: number;
  /** The round trip without load, in ms. */
  readonly latencyMs: number;
  /** Its part of the load by bandwidth, latency and reliability, 0 to 1. */
  readonly share: number;
  /** Acknowledged in all. */
  readonly bytes: number;
  /** Why it has no link. */
  readonly problem?: string;
}

/** How the pages of one memory get on. */
export interface ChannelStatus {
  /** Bytes that were copied and are not applied yet, as far as is known. */
  readonly lagBytes: number;
  /** How far the first synchronisation is, 0 to 1. */
  readonly filled: number;
  /** Bytes of pages and attachments that were sent, before compression. */
  readonly pageBytes: number;
  /** The same after. */
  readonly wireBytes: number;
  /** Shared with the other channels to that node. */
  readonly ways: readonly WayStatus[];
}

/** The sending end of one memory. What is given to it is applied in that order. */
export interface PageChannel extends Disposable {
  /** Aborts when it is over: with `no_connections_remaining`, `refused` (by the receiver) or `closed`. */
  readonly signal: AbortSignal;
  /** True while so much is not acknowledged that no checkpoint may be added. */
  readonly full: boolean;
  /**
   * Sends all of a memory that may be written meanwhile to a target of zeros. The two are equal as of
   * the first checkpoint after this has resolved.
   */
  fill(memory: Uint8Array): Promise<void>;
  /**
   * Copies pages before it returns, and resolves when all of them are applied.
   * @throws as {@linkcode signal} aborts, naming the pages that were not acknowledged.
   */
  checkpoint(
    number: number,
    memory: Uint8Array,
    pages: readonly number[],
    attachment?: Uint8Array,
  ): Promise<void>;
  /** How it gets on. */
  status(): ChannelStatus;
}

/** The receiving end of one memory. */
export interface PageTarget {
  /** Where pages are written, each checkpoint whole and within one turn. */
  readonly bytes: Uint8Array;
  /** A checkpoint was written, and is acknowledged unless this throws. */
  applied(checkpoint: number, attachment: Uint8Array): void;
  /** The sender has closed, died or fallen silent; nothing more is written or acknowledged. */
  lost(reason: string): void;
}

/** Moves pages between nodes. Both ends name a channel by the same id, of at most 64 characters. */
export interface MemoryExchange {
  /**
   * Opens a channel that the other node accepts already.
   * @throws `no_connections_available`, with the reason for each way; the signal's reason.
   */
  connect(node: string, id: string, signal: AbortSignal): Promise<PageChannel>;
  /** Takes the pages of one channel, from that node alone, until it is lost or disposed of. */
  accept(node: string, id: string, target: PageTarget): Disposable;
}

/** The capability token of {@linkcode MemoryExchange}. */
export const memoryExchange: Capability<MemoryExchange> = capability("memory-exchange");

// Replication.

/** What a memory is; it never changes. */
export interface MemorySpec {
  /** Unique in the cluster, among all kinds: 1 to 200 characters. */
  readonly name: string;
  /** Who looks after its replicas, e.g. `"region"`. */
  readonly kind: string;
  /** Its size, a multiple of 4096. */
  readonly bytes: number;
  /** What else its kind has to know to prepare a replica; at most 64 KiB. */
  readonly details?: Uint8Array | undefined;
}

/** One node's copy of a memory. It is disposed of when it is neither primary nor backup any more. */
export interface Replica extends AsyncDisposable {
  /** The memory itself; zeros in a replica that was just prepared. */
  readonly bytes: Uint8Array;
  /**
   * As a backup: a checkpoint is in `bytes`. If this throws, the replica is given up.
   * @param attachment the replica's to keep.
   */
  applied?(checkpoint: number, attachment: Uint8Array): void;
  /** It is the primary now, and goes on from the last checkpoint. If this fails, it is given up. */
  lead(primary: Primary): void | Promise<void>;
  /** As the primary: a new backup lacks only the next checkpoint. Absent: one comes soon anyway. */
  checkpointWanted?(): void;
  /** True: nobody writes to it, so it goes to a node that asks for it, and stays here as the backup. */
  readonly idle?: boolean;
}

/** The right to change a memory. */
export interface Primary {
  /** Higher than that of every primary before. */
  readonly epoch: number;
  /** The node that would take over now. */
  readonly backup: string | undefined;
  /** Aborts when this is the primary no more: `lease_lost`, or `closed` when the node stops. */
  readonly signal: AbortSignal;
  /** True while so much waits for the backup that a checkpoint would be refused. */
  readonly full: boolean;
  /**
   * Copies pages before it returns. Resolves, in order, with the checkpoint's number once the output
   * behind it may leave: the backup holds it, or the record says that there is none.
   * @param pages all that were written since the last checkpoint, each once.
   * @param attachment applied together with them; at most 256 MiB.
   * @throws as {@linkcode signal} aborts; `overloaded` and `too_large`, and then nothing was copied.
   */
  checkpoint(pages: readonly number[], attachment?: Uint8Array): Promise<number>;
  /** Notes for how many ms the writers stood still for a checkpoint. */
  paused(ms: number): void;
  /** Waits for a backup and names it; undefined as soon as a search has found none, unless one is `required`. */
  backed(required?: boolean): Promise<string | undefined>;
  /** Makes a node the backup; the present one stays until that is filled. @throws why it could not. */
  moveBackup(node: string): Promise<void>;
  /** Makes the backup the primary, as of the last checkpoint. @throws `unavailable` without one. */
  handOver(): Promise<void>;
}

/** What a primary tells of itself. */
export interface PrimaryStatus {
  /** The number of the latest checkpoint. */
  readonly checkpoint: number;
  /** Over the latest second. */
  readonly checkpointsPerSecond: number;
  /** For how long the oldest checkpoint that is not acknowledged has waited, in ms. */
  readonly lagMs: number;
  /** Of the latest 256 pauses, in ms. */
  readonly pauseMs: { readonly p50: number; readonly p99: number };
  /** Why there is no backup. */
  readonly problem?: string | undefined;
  /** To the backup, or to the node that is becoming it. */
  readonly channel?: (ChannelStatus & { readonly node: string }) | undefined;
}

/** A memory of the cluster. */
export interface MemoryStatus extends MemorySpec {
  /** Grows with each change of primaries. */
  readonly epoch: number;
  /** The node that may change it. */
  readonly primary: string;
  /** The node that would take over. */
  readonly backup: string | undefined;
  /** Undefined: the primary does not answer, or has lost it. */
  readonly status: PrimaryStatus | undefined;
}

/** Keeps memories on two nodes each. */
export interface Replication {
  /** Lets this node be the backup of memories of a kind. What `prepare` throws is the refusal. */
  keep(kind: string, prepare: (spec: MemorySpec) => Replica | Promise<Replica>): Disposable;
  /**
   * Makes a memory, and has `replica` lead it. One of that name that is lost for certain is replaced.
   * @param backup the node that is asked first.
   * @throws `already_exists`, `invalid_argument`, `overloaded` (no room), `no_quorum`; the replica is
   * the caller's then.
   */
  create(spec: MemorySpec, replica: Replica, backup?: string): Promise<Primary>;
  /** Has the backup take over, whatever the primary does. @throws `not_found`, `unavailable`. */
  failOver(name: string): Promise<void>;
  /** Ends a memory on all nodes, for good. @throws `not_found`, `no_quorum`. */
  remove(name: string): Promise<void>;
  /** All memories of the cluster, by name. @throws `no_quorum`. */
  list(): Promise<readonly MemoryStatus[]>;
  /** See `Node.memory`. */
  region(name: string, options: RegionOptions): Promise<Region>;
}

/** The capability token of {@linkcode Replication}. */
export const replication: Capability<Replication> = capability("replication");

/** What became of a memory at this node. */
export interface MemoryEvent {
  /** This node is its primary now, or no more; as the primary it has a backup now, or no more. */
  readonly type: "memory_taken_over" | "memory_given_up" | "memory_backed" | "memory_alone";
  /** The memory. */
  readonly name: string;
  /** This node's epoch as its primary. */
  readonly epoch: number;
  /** Its backup now. */
  readonly backup: string | undefined;
}

/** A memory has another primary or backup. */
export const memoryChanged: Topic<MemoryEvent> = topic("memory.changed");

// Regions.

/** How a region is opened. Durations are `"1s"` or milliseconds. */
export interface RegionOptions {
  /** Its size: a multiple of 4096, at most 4 GiB, and the same wherever it is opened. */
  readonly bytes: number;
  /** Commits by itself so often, between two turns of the event loop. Default: never. */
  readonly commitEvery?: number | string | undefined;
  /** How long to wait while another node has it open; `Infinity` for a standby. Default 0. */
  readonly wait?: number | string | undefined;
  /** The node that is asked first to back a new region. Default: one in another rack. */
  readonly backup?: string | undefined;
  /** True: commits wait for as long as no node can be the backup. Default: they go on alone then. */
  readonly requireBackup?: boolean | undefined;
  /** When both copies are gone: `"fail"` with `memory_lost` (the default), or begin `"empty"`. */
  readonly ifLost?: "fail" | "empty" | undefined;
  /** Aborting it gives up opening. */
  readonly signal?: AbortSignal | undefined;
}

/** What came of a commit. */
export interface RegionCommit {
  /** Its number, which grows over takeovers too. */
  readonly checkpoint: number;
  /** How many pages it had. */
  readonly pages: number;
  /** The node that holds it as well; undefined: none could be found. */
  readonly backup: string | undefined;
}

/** What a Worker needs to write to a region; it can be posted. See `writeRegion`. */
export interface SharedRegion {
  /** The region's bytes. */
  readonly bytes: Uint8Array<SharedArrayBuffer>;
  /** By which writers and commits keep out of each other's way. */
  readonly gate: Int32Array<SharedArrayBuffer>;
}

/** Memory of a program. Disposing of it drops what was not committed; the rest stays in the cluster. */
export interface Region extends AsyncDisposable {
  /** Its name. */
  readonly name: string;
  /** As of the last commit, wherever that was made; zeros at first. */
  readonly bytes: Uint8Array<SharedArrayBuffer>;
  /** For Workers that write. */
  readonly shared: SharedRegion;
  /** Higher than at any node that had it before. */
  readonly epoch: number;
  /** The node that would take over now. */
  readonly backup: string | undefined;
  /** How written pages are found, and what is `missing` for the kernel to tell. */
  readonly tracking: { readonly by: "kernel" | "comparison"; readonly missing?: string };
  /** Aborts when it is closed (`closed`), or another node has taken over (`lease_lost`). */
  readonly signal: AbortSignal;
  /**
   * Copies the written pages before it returns, and resolves once the backup holds them.
   * @throws as {@linkcode signal} aborts, and then the next primary has all of it or nothing;
   * `overloaded` while 128 MiB wait for the backup, `timeout` when a Worker does not pause: the pages
   * go with the next commit then.
   */
  commit(): Promise<RegionCommit>;
}

/** The one key among the records of memories that is longer than any name. A removal writes it second. */
export const removedMemoriesKey: string = "removed".padEnd(201, ".");
