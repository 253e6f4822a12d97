/**
 * Replicated memory that survives the loss of a machine, in three layers.
 *
 * A *memory exchange* transfers pages to another node. *Replication* chooses the primary and the
 * backup of each memory. A *region* is a replicated memory used by a program. Pages are 4096 bytes
 * and numbered from 0.
 */
import { type Topic, topic } from "../kernel/host.ts";
import { type Capability, capability } from "../kernel/plugin.ts";
import type { ReadinessProbe, ReadyOptions } from "./services.ts";

// The exchange.

/** The status of one network path to a node: all links that use one address. */
export interface PathStatus {
  /** The path's address, `scheme://...`, direct or through a relay. */
  readonly address: string;
  /** The number of open links. */
  readonly links: number;
  /** The health of the best link. A degraded path gets half its load, a failed one none. */
  readonly health: "healthy" | "degraded" | "failed";
  /** Bytes per second acknowledged in the latest interval. */
  readonly throughput: number;
  /** The idle round-trip time, in ms. */
  readonly latencyMs: number;
  /** The path's share of the load, 0 to 1, based on bandwidth, latency and reliability. */
  readonly share: number;
  /** Total bytes acknowledged. */
  readonly bytes: number;
  /** Why the path has no link. */
  readonly problem?: string;
}

/** The replication progress of one memory. */
export interface ChannelStatus {
  /** Bytes copied but not yet known to be applied. */
  readonly lagBytes: number;
  /** The progress of the initial synchronisation, 0 to 1. */
  readonly filled: number;
  /** Bytes of pages and attachments that were sent, before compression. */
  readonly pageBytes: number;
  /** Bytes of pages and attachments that were sent, after compression. */
  readonly wireBytes: number;
  /** The network paths, shared with other channels to the same node. */
  readonly ways: readonly PathStatus[];
}

/** The sending end of a memory's replication. Updates are applied in the order of the calls. */
export interface PageChannel extends Disposable {
  /**
   * Aborts when the channel ends: `no_connections_remaining`, `refused` (by the peer) or `closed`.
   */
  readonly signal: AbortSignal;
  /** True while there is too much unacknowledged data to add a checkpoint. */
  readonly full: boolean;
  /**
   * Copies a whole memory to a zeroed target while writes continue. The two are identical as of the
   * first checkpoint after this resolves.
   */
  fill(memory: Uint8Array): Promise<void>;
  /**
   * Copies the pages synchronously, and resolves when the receiver has applied all of them.
   * @throws the reason of {@linkcode signal}, naming the unacknowledged pages.
   */
  checkpoint(
    number: number,
    memory: Uint8Array,
    pages: readonly number[],
    attachment?: Uint8Array,
  ): Promise<void>;
  /** Returns the replication progress. */
  status(): ChannelStatus;
}

/** The receiving end of a memory's replication. */
export interface PageTarget {
  /**
   * The target memory. Each checkpoint is written whole, within one event loop turn. Read it again
   * for each one: a region that grows detaches its buffer.
   */
  readonly bytes: Uint8Array;
  /** Called after a checkpoint is written. It is acknowledged unless this throws. */
  applied(checkpoint: number, attachment: Uint8Array): void;
  /** Called when the sender closes, dies or times out. Nothing more is written or acknowledged. */
  lost(reason: string): void;
}

/** Transfers pages between nodes. Both ends use the same channel id, of at most 64 characters. */
export interface MemoryExchange {
  /**
   * Opens a channel that the other node is already accepting.
   * @throws `no_connections_available`, with the reason for each path; the signal's reason.
   */
  connect(node: string, id: string, signal: AbortSignal): Promise<PageChannel>;
  /** Accepts one channel's pages from the given node, until the channel is lost or disposed of. */
  accept(node: string, id: string, target: PageTarget): Disposable;
}

/** The capability token of {@linkcode MemoryExchange}. */
export const memoryExchange: Capability<MemoryExchange> = capability("memory-exchange");

// Replication.

/** The description of a replicated memory. */
export interface MemorySpec {
  /** The name, 1 to 200 characters. It is unique in the cluster across all kinds. */
  readonly name: string;
  /** The kind, which selects the code that manages its replicas, e.g. `"region"`. */
  readonly kind: string;
  /** The size in bytes, a multiple of 4096. */
  readonly bytes: number;
  /** Kind-specific data needed to prepare a replica; at most 64 KiB. */
  readonly details?: Uint8Array | undefined;
  /** True if a stopping node saves the copy that it cannot hand over, and resumes it later. */
  readonly saveOnStop?: boolean | undefined;
}

/** One node's copy of a memory. It is disposed of when it is no longer primary or backup. */
export interface Replica extends AsyncDisposable {
  /** The memory contents. A newly prepared replica is zeroed. */
  readonly bytes: Uint8Array;
  /**
   * Called on a backup after a checkpoint is written to `bytes`. Throwing discards the replica.
   * @param attachment the checkpoint's attachment, which the replica may keep.
   */
  applied?(checkpoint: number, attachment: Uint8Array): void;
  /** Called on promotion to primary, at the last checkpoint. Failing discards the replica. */
  lead(primary: Primary): void | Promise<void>;
  /**
   * Called on the primary when a new backup needs a checkpoint. Omit if checkpoints are frequent.
   */
  checkpointWanted?(): void;
  /**
   * Called on the primary when its node stops, drains or leaves. It takes a last checkpoint and calls
   * {@linkcode Primary.handOver}. Without it, the backup continues from the latest checkpoint.
   */
  migrate?(): Promise<void>;
  /** True if it has no writer, so another node may take over and this copy becomes the backup. */
  readonly idle?: boolean;
  /**
   * Called when its node stops, once its role has ended. It stops all writes, and returns what the
   * node is to save, if anything: the first `length` bytes, and a `state` of at most 15 MiB.
   */
  suspend?(): Promise<{ readonly length: number; readonly state: Uint8Array } | undefined>;
  /**
   * Called on a complete backup before each {@linkcode rehearse}, for slow work such as syncing
   * files. Checkpoints continue meanwhile. Failing discards the replica.
   */
  settle?(epoch: number): Promise<void>;
  /**
   * Proves that this copy could take over, before it counts as the backup. The primary is `full`
   * meanwhile. Failing discards the replica.
   */
  rehearse?(): Promise<void>;
  /** Called often while `bytes` are copied to or from another node, so that it can unmap files. */
  accessed?(): void;
}

/** The primary role for a memory, which grants the right to write to it. */
export interface Primary {
  /** A fencing token, higher than that of every previous primary. */
  readonly epoch: number;
  /** The node that would take over now. */
  readonly backup: string | undefined;
  /** Aborts when the primary role ends: `lease_lost`, or `closed` when the node stops. */
  readonly signal: AbortSignal;
  /** True while no checkpoint may be taken: the backlog is too large, or a backup rehearses. */
  readonly full: boolean;
  /**
   * Copies the pages synchronously. Resolves, in order, with the checkpoint number once dependent
   * output may be released: the backup has the checkpoint, or the memory is recorded as having
   * none.
   * @param pages every page written since the last checkpoint, without duplicates.
   * @param attachment data applied together with the pages; at most 256 MiB.
   * @throws the reason of {@linkcode signal}; `overloaded` or `too_large`, with nothing copied.
   */
  checkpoint(pages: readonly number[], attachment?: Uint8Array): Promise<number>;
  /** Records how long writers were paused for a checkpoint, in ms. */
  paused(ms: number): void;
  /** Waits for a backup and returns its id. Unless `required`, undefined if a search finds none. */
  backed(required?: boolean | (() => boolean)): Promise<string | undefined>;
  /**
   * Moves the backup to a node, keeping the old one until the copy is complete. Throws on failure.
   */
  moveBackup(node: string): Promise<void>;
  /** Has the backup prove again that it could take over. See {@linkcode Replica.rehearse}. */
  checkBackup?(): Promise<void>;
  /** Promotes the backup to primary at the last checkpoint. @throws `unavailable` without one. */
  handOver(): Promise<void>;
}

/** The statistics that a primary reports. */
export interface PrimaryStatus {
  /** The number of the latest checkpoint. */
  readonly checkpoint: number;
  /** The checkpoint rate over the last second. */
  readonly checkpointsPerSecond: number;
  /** The age of the oldest unacknowledged checkpoint, in ms. */
  readonly lagMs: number;
  /** Percentiles of the last 256 pauses, in ms. */
  readonly pauseMs: { readonly p50: number; readonly p99: number };
  /** Why there is no backup. */
  readonly problem?: string | undefined;
  /** The channel to the current or incoming backup. */
  readonly channel?: (ChannelStatus & { readonly node: string }) | undefined;
}

/** The status of a replicated memory. */
export interface MemoryStatus extends MemorySpec {
  /** Increases each time the primary changes. */
  readonly epoch: number;
  /** The node that may write to it. */
  readonly primary: string;
  /** The node that would take over. */
  readonly backup: string | undefined;
  /** The primary's statistics. Undefined if the primary does not respond or has lost the memory. */
  readonly status: PrimaryStatus | undefined;
  /** True if no copy is left. */
  readonly lost?: boolean;
}

/** Primary-backup replication of memories, each on two nodes. */
export interface Replication {
  /**
   * Lets this node back up memories of a kind. `prepare` throws to decline one. For a replica that
   * resumes, it gets the `state` from {@linkcode Replica.suspend}. Pass the result to `own`.
   */
  keep(
    kind: string,
    prepare: (spec: MemorySpec, state?: Uint8Array) => Replica | Promise<Replica>,
  ): Disposable;
  /**
   * Creates a memory with `replica` as its primary. Replaces a definitely lost one of that name.
   * @param backup the preferred backup node.
   * @throws `already_exists`, `invalid_argument`, `overloaded` (no capacity) or `no_quorum`. The
   * caller then still owns the replica.
   */
  create(spec: MemorySpec, replica: Replica, backup?: string): Promise<Primary>;
  /** Forces a failover to the backup. @throws `not_found`, `unavailable`. */
  failOver(name: string): Promise<void>;
  /** Permanently deletes a memory from all nodes. @throws `not_found`, `no_quorum`. */
  remove(name: string): Promise<void>;
  /** Lists all memories in the cluster, sorted by name. @throws `no_quorum`. */
  list(): Promise<readonly MemoryStatus[]>;
  /** Opens a replicated memory region. See `Node.memory`. */
  region(name: string, options: RegionOptions): Promise<Region>;
  /** See `Node.hostRegion`. */
  hostRegion(
    name: string,
    options: HostRegionOptions,
    run: RegionCallback<PrimaryRegion>,
  ): RegionHosting;
  /** See `Node.saveRegion`. */
  saveRegion(
    name: string,
    to: string | WritableStream<Uint8Array>,
    options: SaveRegionOptions,
  ): Promise<SavedRegion>;
  /** See `Node.loadRegion`. */
  loadRegion(
    name: string,
    from: string | AsyncIterable<Uint8Array>,
    options: LoadRegionOptions,
  ): Promise<SavedRegion>;
}

/** The capability token of {@linkcode Replication}. */
export const replication: Capability<Replication> = capability("replication");

/** A change in this node's role for a memory. */
export interface MemoryEvent {
  /**
   * The change: this node gained or lost the primary role, or as primary gained or lost a backup.
   */
  readonly type: "memory_taken_over" | "memory_given_up" | "memory_backed" | "memory_alone";
  /** The memory's name. */
  readonly name: string;
  /** This node's epoch as its primary. */
  readonly epoch: number;
  /** The current backup node. */
  readonly backup: string | undefined;
}

/** Emitted when a memory's primary or backup changes. */
export const memoryChanged: Topic<MemoryEvent> = topic("memory.changed");

// Regions.

/** Options of `node.memory`. Durations are `"1s"` or milliseconds. */
export interface RegionOptions {
  /** The least size in bytes: a multiple of 4096, at most 4 GiB. A smaller region grows to it. */
  readonly bytes: number;
  /** The interval of automatic commits, which run between event loop turns. Default: none. */
  readonly commitEvery?: number | string | undefined;
  /** How long to wait while another node has it open; `Infinity` for a standby. Default 0. */
  readonly wait?: number | string | undefined;
  /** The preferred backup node for a new region. Default: one on another machine and rack. */
  readonly backup?: string | undefined;
  /**
   * True: commits wait while there is no backup. False: they then proceed unreplicated. Default:
   * they wait once the region has had a backup.
   */
  readonly requireBackup?: boolean | undefined;
  /**
   * Lets the region outlive a graceful stop of all nodes. A stopping node then writes the copy that
   * it cannot hand over to its state folder. Default true; `node.memory` keeps an earlier setting.
   */
  readonly saveOnStop?: boolean | undefined;
  /** If both copies are lost: `"fail"` with `memory_lost` (the default), or start `"empty"`. */
  readonly ifLost?: "fail" | "empty" | undefined;
  /** Cancels opening the region. */
  readonly signal?: AbortSignal | undefined;
}

/** Options of `node.hostRegion`. */
export interface HostRegionOptions extends Omit<RegionOptions, "bytes" | "wait" | "signal"> {
  /** The least size, in bytes or such as `"256Mi"`. See {@linkcode RegionOptions.bytes}. */
  readonly bytes: number | string;
  /**
   * Makes the region hold a WebAssembly module's heap of up to `bytes`, and names the module's build,
   * such as `"sqlite-3.50"`. Code with another version is refused.
   */
  readonly version?: string | undefined;
  /**
   * The bytes of the module's `.wasm` file, which `version` requires. The heap keeps their
   * fingerprint, and code with other bytes is refused, even if its `version` is the same.
   */
  readonly module?: Uint8Array | undefined;
  /** The fingerprints of other builds whose heaps this `module` may run. Health shows them. */
  readonly compatibleWith?: readonly string[] | undefined;
}

/** A `WebAssembly.Memory`. */
export interface ModuleMemory {
  /** Its contents. */
  readonly buffer: ArrayBufferLike;
  /** Adds pages of 64 KiB. */
  grow(pages: number): number;
}

/** Options of `region.attach`. */
export interface AttachOptions {
  /**
   * Allocates through the module, such as `() => module._malloc(1 << 20)`. It is called until the
   * memory has the replicated heap's size. Default: `memory.grow`, which Emscripten does not notice.
   */
  readonly grow?: (() => unknown) | undefined;
}

/** Options of `region.run`. */
export interface RegionRunOptions {
  /** Lets the call use the last eighth of `bytes`, so that a full heap can still delete or export. */
  readonly useReserve?: boolean | undefined;
  /** Discards the call's writes, so that they may exceed `bytes`. The module then restarts. */
  readonly discard?: boolean | undefined;
}

/** The region that the callback of `node.hostRegion` gets. */
export interface PrimaryRegion extends Region {
  /**
   * Runs a synchronous function in a microtask, and undoes its writes if it throws. Its result or error
   * comes when the backup has all that it has written or seen.
   * @throws the function's error; `too_large` if a module outgrows the region; otherwise as
   * {@linkcode Region.commit}, but after `overloaded` or `timeout` the function has not run.
   */
  update<T>(change: () => T): Promise<T>;
  /**
   * Like {@linkcode update}, but keeps the function's writes if it throws. Use it for a module, which
   * handles its own errors. After a trap or `too_large`, the writes are discarded, and the callback
   * runs again.
   * @throws as {@linkcode update}; `closed`, without any effect, if another call has trapped.
   */
  run<T>(call: () => T, options?: RegionRunOptions): Promise<T>;
  /**
   * True if the contents come from `loadRegion`, and have had no commit since. Reseed random
   * generators then, or they repeat what they gave out after the save.
   */
  readonly wasLoaded: boolean;
  /**
   * Replicates the memory of a new WebAssembly instance. It needs the option `version`.
   * @returns true if the memory was overwritten with the last commit, and false for a new region.
   */
  attach(memory: ModuleMemory, options?: AttachOptions): boolean;
}

/** The work of a region's primary. Its registrations and a disposable result end with its term. */
export type RegionCallback<R extends Region = Region> = (
  region: R,
  term: { readonly signal: AbortSignal },
) => unknown;

/** A node's part in hosting a region. Disposing waits up to 5 s for the callback to end. */
export interface HostedRegion extends AsyncDisposable {
  /** True while this node has the region open. */
  readonly isPrimary: boolean;
  /**
   * Resolves when this node has started the callback, or stands by for another node that has the
   * region open.
   * @throws as `Serving.whenReady`.
   */
  whenReady(options?: ReadyOptions): Promise<void>;
}

/** A {@linkcode HostedRegion} as its plugin returns it. */
export type RegionHosting = Omit<HostedRegion, "whenReady"> & ReadinessProbe;

/** Options of `node.saveRegion`. */
export interface SaveRegionOptions {
  /** Called with the number of the region's bytes that are done, and its size. */
  readonly onProgress?: ((done: number, total: number) => void) | undefined;
  /** Cancels the transfer. */
  readonly signal?: AbortSignal | undefined;
}

/** Options of `node.loadRegion`. */
export interface LoadRegionOptions extends SaveRegionOptions {
  /** Replaces a region that exists and is not lost, even if it is open. Default false. */
  readonly overwrite?: boolean | undefined;
}

/** The description of a saved region. */
export interface SavedRegion {
  /** The name under which it was saved. */
  readonly name: string;
  /** The region's size. */
  readonly bytes: number;
  /** The file has exactly the commits up to this checkpoint number. */
  readonly checkpoint: number;
  /** The wall-clock time of the save, in ms. */
  readonly savedAt: number;
}

/** The result of a region commit. */
export interface RegionCommit {
  /** The checkpoint number, which keeps increasing across failovers. */
  readonly checkpoint: number;
  /** The number of pages committed. */
  readonly pages: number;
  /** The node that holds the second copy, or undefined if none was available. */
  readonly backup: string | undefined;
}

/** A handle that can be posted to a Worker so that it can write to a region. See `writeRegion`. */
export interface SharedRegion {
  /** The region's bytes. */
  readonly bytes: Uint8Array<SharedArrayBuffer>;
  /** Shared state for mutual exclusion between writers and commits. */
  readonly gate: Int32Array<SharedArrayBuffer>;
}

/**
 * A replicated memory region. Disposing discards uncommitted writes; commits stay in the cluster.
 */
export interface Region extends AsyncDisposable {
  /** The region name. */
  readonly name: string;
  /**
   * The contents, starting from the last commit on any node. A new region is zeroed. In a region with
   * a `version`, these are 4 KiB beside the heap, for root pointers.
   */
  readonly bytes: Uint8Array<SharedArrayBuffer>;
  /** The handle to post to Workers that write to the region. */
  readonly shared: SharedRegion;
  /** A fencing token, higher than that of every previous owner. */
  readonly epoch: number;
  /** The node that would take over now. */
  readonly backup: string | undefined;
  /** How dirty pages are detected, and what is `missing` for kernel-based tracking. */
  readonly tracking: { readonly by: "kernel" | "comparison"; readonly missing?: string };
  /**
   * Aborts when it is closed (`closed`), or another node has taken over (`lease_lost`). When a stop,
   * drain or leave moves the region, calls in flight can still commit until it is disposed of.
   */
  readonly signal: AbortSignal;
  /**
   * Copies the dirty pages synchronously, and resolves once the backup has them.
   * @throws the reason of {@linkcode signal}, after which the next primary has the whole commit or
   * none of it; `overloaded` if 128 MiB are queued for the backup, or `timeout` if a Worker does
   * not pause, after which the pages are included in the next commit.
   */
  commit(): Promise<RegionCommit>;
}

/** A reserved memory record key, longer than any name. A removal writes it as its second write. */
export const removedMemoriesKey: string = "removed".padEnd(201, ".");
