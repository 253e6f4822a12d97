/**
 * Implements regions as a kind of replicated memory.
 *
 * A region's replica is its image: the bytes as of the last commit. The image exists whether or not
 * a program has the region open, so failover needs no program. Opening a region makes this node its
 * primary: it creates the region, is the primary already, or asks the primary, which hands over a
 * region that is not open. The program then gets a copy of the image to write to.
 */
import {
  anySignal,
  codeOf,
  hasTrait,
  mebibyte,
  type MemorySpec,
  MycnetError,
  orAborted,
  parseDuration,
  type RegionOptions,
  textOf,
  untilAborted,
} from "../../../core/mod.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import type { ReplicaManager } from "./replica_manager.ts";
import type { ControlRequest, Prospect, Refusal } from "./control_messages.ts";
import { checkVersion, foreignFingerprint, otherBuild, withHeap } from "./heap_layout.ts";
import { RegionImage } from "./image.ts";
import type { Leadership } from "./leadership.ts";
import type { LocalReplica } from "./local_replica.ts";
import { Snapshots } from "./snapshots.ts";
import { checkSpec, rolesChanged } from "./records.ts";
import { OpenRegion } from "./region.ts";

const kind = "region";
/** The size limit of a WebAssembly memory. */
const maxBytes = 2 ** 32;
/** How often the primary is asked. A change of the record is noticed at once. */
const askEveryMs = 250;
/** The minimum time that opening waits for a takeover. */
const answerTimeoutMs = 30_000;
/** The part of the memory limit that is left to the node itself. */
const reserveBytes = 128 * mebibyte;

/** The region settings of `plugins.replication`. */
export interface RegionsConfig {
  readonly maxRegionBytes: number;
  readonly tracking: "auto" | "comparison";
  /** See `Settings.memoryLimitBytes`. */
  memoryLimitBytes(): number;
}

/** A program's use of a region on this node, from its request until the region is closed. */
export interface Claim {
  /** True if it waits without a limit. A standby rests while its node departs. */
  readonly isStandby: boolean;
  readonly options: Pick<RegionOptions, "requireBackup" | "ifLost">;
  /** The region, once it is open. */
  region?: OpenRegion;
}

/** A request for a region. Only `node.hostRegion` gives these options. */
interface OpenOptions extends RegionOptions {
  readonly version?: string | undefined;
  /** See `fingerprintsOf`. */
  readonly fingerprints?: readonly string[];
  readonly undidHeap?: () => void;
  /** Called when another node is found to have the region open. */
  readonly standsBy?: () => void;
  /** True if the default of `saveOnStop` replaces an earlier setting. */
  readonly resetsSaveOnStop?: boolean;
}

/** A region of which this node is the primary. */
interface Held {
  readonly primary: Leadership;
  readonly image: RegionImage;
}

/** Opens regions by making this node the primary of their replicated memory. */
export class Regions {
  readonly #dependencies: ReplicationDependencies;
  readonly #replicas: ReplicaManager;
  readonly #config: RegionsConfig;
  readonly #stopping: AbortSignal;
  readonly #claims = new Map<string, Claim>();
  /** The names of the regions that may not be opened here, because they are about to move. */
  readonly #recalled = new Set<string>();
  readonly #images = new Set<RegionImage>();
  readonly #snapshots: Snapshots;
  #isSealed = false;

  constructor(
    dependencies: ReplicationDependencies,
    replicas: ReplicaManager,
    config: RegionsConfig,
    stopping: AbortSignal,
  ) {
    this.#dependencies = dependencies;
    this.#replicas = replicas;
    this.#config = config;
    this.#stopping = stopping;
    this.#snapshots = new Snapshots(dependencies.host, () => this.#freeMemory());
    replicas.keep(kind, {
      savesByDefault: true,
      prepare: (spec) => this.blank(spec),
      checkRoom: (spec) => this.#checkRoom(spec),
      isRequested: (name) => !this.#isSealed && this.#claims.get(name)?.isStandby === false,
      refuse({ fingerprints = [] }, local) {
        const fingerprint = foreignFingerprint(local.replica.bytes, fingerprints);
        return fingerprint === undefined ? undefined : { fingerprint };
      },
      answer: (from, question, local) => this.#answer(from, question, local),
    });
    replicas.resume(kind, (name, bytes) => this.#image(name, bytes));
  }

  /** Validates a request for a region. @throws `invalid_argument`, `permission_denied`. */
  check(name: string, options: OpenOptions): { spec: MemorySpec; everyMs: number | undefined } {
    const plain = checkSpec({ name, kind, bytes: options?.bytes, saveOnStop: options?.saveOnStop });
    if (plain.saveOnStop) this.#replicas.suspension.checkCanSave();
    const spec = options.version === undefined ? plain : withHeap(plain, options.version);
    if (spec.bytes > maxBytes) {
      throw new MycnetError(
        "invalid_argument",
        "bytes: must be at most 4 GiB, or 8 KiB less with a version",
      );
    }
    const { commitEvery } = options;
    const everyMs = commitEvery === undefined
      ? undefined
      : parseDuration(commitEvery, "commitEvery");
    if (this.#dependencies.self.type === "hyphae") {
      throw new MycnetError("permission_denied", "hyphae (client nodes) cannot hold regions");
    }
    return { spec, everyMs };
  }

  /** See `Node.memory`. */
  async open(name: string, options: OpenOptions): Promise<OpenRegion> {
    const { spec, everyMs } = this.check(name, options);
    const claim: Claim = { isStandby: options.wait === Infinity, options };
    const previous = this.#claims.get(name);
    // A program need not dispose of a region whose signal has aborted before it opens it again.
    if (previous?.region?.isClosing) {
      // A node has one standby for a region, so this is its next round.
      if (previous.isStandby && claim.isStandby) previous.region.close();
      await untilAborted(anySignal(previous.region.closed, options.signal));
      options.signal?.throwIfAborted();
    }
    if (this.#claims.has(name)) {
      throw new MycnetError("lock_held", `region "${name}" is already open on this node`, {
        remedy: "Reuse the open region, or dispose of it first.",
      });
    }
    this.#claims.set(name, claim);
    const closed = () => void this.#claims.delete(name);
    try {
      const held = await this.#acquire(spec, options);
      const { host } = this.#dependencies;
      const { tracking } = this.#config;
      const requireBackup = () => this.#requiresBackup(claim, held.primary);
      const setup = { ...held, host, name, tracking, everyMs, requireBackup, closed };
      const { fingerprints: [fingerprint] = [], undidHeap = () => {} } = options;
      claim.region = await OpenRegion.of({ ...setup, fingerprint, undidHeap });
      return claim.region;
    } catch (error) {
      closed();
      throw error;
    }
  }

  /** True if the commits of an open region wait while it has no backup. */
  awaitsBackup(name: string): boolean {
    const claim = this.#claims.get(name);
    const primary = this.#replicas.replicaOf(name)?.leadership;
    return claim !== undefined && primary !== undefined && this.#requiresBackup(claim, primary);
  }

  /** By default only a region that has never had a backup does without, as on a single node. */
  #requiresBackup({ options }: Claim, { record }: Leadership): boolean {
    if (this.#dependencies.needsRemoteBackup?.()) return true;
    return options.requireBackup ?? (record.backup !== undefined || record.hasHadBackup === true);
  }

  /** Names the open regions that a stop of all nodes would lose, although they are to be saved. */
  warnings(): string[] {
    return this.#replicas.led().filter(([name, { search, backup }]) => {
      const claim = this.#claims.get(name);
      return claim !== undefined && claim.options.ifLost !== "empty" && search.isFleeting(backup);
    }).slice(0, 3).map(([name]) =>
      `a stop of all nodes would lose region "${name}", because both holders are ephemeral or ` +
      "have no store; run the replication plugin on a lasting node that has one, or set " +
      "saveOnStop: false"
    );
  }

  /** True while the program has a region open, or waits for one. */
  get isInUse(): boolean {
    return this.#claims.size > 0;
  }

  claimOf(name: string): Readonly<Claim> | undefined {
    return this.#claims.get(name);
  }

  /**
   * Takes a region from the program, and keeps it closed until the result is disposed of.
   * @param graceMs how long a program that watches the signal may take to dispose of it.
   * @param workEnded if given, that time starts when it aborts.
   */
  async recall(name: string, graceMs: number, workEnded?: AbortSignal): Promise<Disposable> {
    const region = this.#claims.get(name)?.region;
    this.#recalled.add(name);
    region?.announceMove();
    if (region?.isWatched) {
      if (workEnded !== undefined) await untilAborted(anySignal(workEnded, region.closed));
      await this.#dependencies.host.sleep(graceMs, region.closed).catch(() => {});
    }
    region?.close();
    return { [Symbol.dispose]: () => void this.#recalled.delete(name) };
  }

  /** Opens no more regions, so that none is fetched back. Requests wait until the node stops. */
  seal(): void {
    this.#isSealed = true;
  }

  #isWithheld(name: string): boolean {
    return this.#isSealed || this.#recalled.has(name);
  }

  /** Waits until this node is the primary. */
  async #acquire(spec: MemorySpec, options: OpenOptions) {
    const { host } = this.#dependencies;
    const { wait = 0, signal } = options;
    const untilMs = host.now() + (wait === Infinity ? wait : parseDuration(wait, "wait"));
    for (let answeredMs = host.now();;) {
      signal?.throwIfAborted();
      if (this.#stopping.aborted) {
        throw new MycnetError("closed", "this node is stopping or reloading");
      }
      const local = this.#replicas.replicaOf(spec.name);
      const held = local && this.#held(local);
      if (held !== undefined) checkBuild(spec, options, held);
      if (held !== undefined && this.#suits(held.primary.record, spec, options)) return held;
      const news = new AbortController();
      using round = new DisposableStack();
      round.use(host.on(rolesChanged, (name) => name === spec.name && news.abort()));
      round.defer(() => news.abort());
      const over = anySignal(news.signal, signal, this.#stopping);
      try {
        const isDeparting = this.#replicas.departure !== undefined;
        const waits = !isDeparting && host.now() < untilMs;
        const rests = this.#isWithheld(spec.name) || isDeparting && wait === Infinity;
        if (held !== undefined) {
          await this.#adjust(spec, options, held, anySignal(signal, this.#stopping));
          continue;
        }
        if (!rests) await orAborted(this.#ask(spec, options, waits, over), over);
        answeredMs = host.now();
      } catch (error) {
        const code = codeOf(error) ?? "";
        if (code === "lock_held") options.standsBy?.();
        const limitMs = code === "lock_held"
          ? untilMs
          : Math.max(untilMs, answeredMs + answerTimeoutMs);
        if (
          !over.aborted &&
          (hasTrait(error, "needsOperator", "invalid_argument", "overloaded") ||
            host.now() >= limitMs)
        ) throw error;
      }
      await host.sleep(askEveryMs, over).catch(() => {});
    }
  }

  /** Returns a replica's parts if a program may open it now. */
  #held({ leadership: primary, replica, spec }: LocalReplica): Held | undefined {
    if (primary === undefined || primary.isLeaving || primary.isGrowing) return undefined;
    if (this.#isWithheld(spec.name)) return undefined;
    checkIsRegion(spec);
    return { primary, image: replica as RegionImage };
  }

  /** Takes one step towards a record that suits the program. */
  async #adjust(
    spec: MemorySpec,
    options: OpenOptions,
    held: Held,
    signal: AbortSignal,
  ): Promise<void> {
    const { primary } = held;
    if (primary.record.bytes < spec.bytes) return await this.#grow(spec, held, signal);
    await orAborted(primary.setSaveOnStop(this.#shouldSave(primary.record, options)), signal);
  }

  #suits(record: MemorySpec, { bytes }: MemorySpec, options: OpenOptions): boolean {
    const isSaved = record.saveOnStop ?? false;
    return record.bytes >= bytes && this.#shouldSave(record, options) === isSaved;
  }

  #shouldSave(record: MemorySpec, { saveOnStop, resetsSaveOnStop }: OpenOptions): boolean {
    if (saveOnStop !== undefined) return saveOnStop;
    if (resetsSaveOnStop) return true;
    return record.saveOnStop ?? true;
  }

  /** A backup without room is replaced first, so that the region never depends on one copy. */
  async #grow(spec: MemorySpec, { primary, image }: Held, signal: AbortSignal): Promise<void> {
    this.checkRoomToOpen(spec);
    const grow = () => primary.grow(spec.bytes, () => image.enlarge(spec.bytes));
    const growWith = async (node: string): Promise<void> => {
      signal.throwIfAborted();
      await primary.recruitBackup(node);
      signal.throwIfAborted(); // After an abort, another caller may have opened the region.
      await grow();
    };
    try {
      await orAborted(grow(), signal);
    } catch (error) {
      if (codeOf(error) !== "overloaded") throw error;
      const others = primary.search.candidates().filter((it) => it !== primary.backup);
      const problem = await orAborted(primary.search.offer(others, growWith, spec.bytes), signal);
      primary.signal.throwIfAborted();
      if (problem !== undefined) throw error;
    }
  }

  async #answer(from: string, question: ControlRequest, local: LocalReplica): Promise<unknown> {
    const image = local.replica as RegionImage;
    if (question.do !== "grow") {
      return await this.#snapshots.answer(question, image, local.leadership);
    }
    const { name, id, bytes } = question;
    if (local.id !== id || local.record.primary.node !== from) {
      throw new MycnetError("lease_lost", `"${from}" is not the primary of "${name}"`);
    }
    this.#checkRoom(this.check(name, { bytes }).spec);
    await image.enlarge(bytes);
  }

  /** Creates the region, or requests it from its primary. @throws if no handover has started. */
  async #ask(spec: MemorySpec, options: OpenOptions, waits: boolean, signal: AbortSignal) {
    const { name } = spec;
    const found = await this.#dependencies.records.read(name, signal);
    if (found.record === undefined) return await this.#create(spec, options);
    const { node } = found.record.primary;
    if (await this.#replicas.isLost(found)) {
      if (options.ifLost === "empty") return await this.#create(spec, options);
      throw regionLost(name);
    }
    checkIsRegion(found.record);
    checkVersion(spec, found.record);
    if (spec.bytes > found.record.bytes) this.checkRoomToOpen(spec);
    if (this.#replicas.replicaOf(name) === undefined) this.#checkRoom(found.record);
    const unavailable = (why: string) =>
      new MycnetError("unavailable", `"${node}" did not hand over region "${name}": ${why}`, {
        remedy:
          "Restart that node or its backup, and check their health. If both are permanently " +
          "lost, remove them with `mycnet remove`.",
      });
    if (node === this.#dependencies.self.id) throw unavailable("its backup has not taken over yet");
    const fingerprints = [...options.fingerprints ?? []];
    const request = { do: "want", name, waits, fingerprints } as const;
    const prospect = await this.#dependencies.ask(node, request, signal)
      .catch((error) => {
        throw codeOf(error) === "permission_denied" ? error : unavailable(textOf(error));
      }) as Prospect | Refusal;
    if (typeof prospect === "object") throw otherBuild(name, prospect.fingerprint, fingerprints);
    if (prospect === "absent") throw unavailable("it is not the primary");
    if (prospect === "busy") {
      throw new MycnetError("lock_held", `region "${name}" is open on "${node}"`, {
        remedy: "Close it on that node, or use the wait option to become a standby.",
      });
    }
  }

  async #create(spec: MemorySpec, { backup }: RegionOptions): Promise<void> {
    await using failing = new AsyncDisposableStack();
    await this.#replicas.create(spec, failing.use(this.blank(spec)), backup);
    failing.move();
  }

  /** Returns a zeroed image, which takes room until it is disposed of. @throws `overloaded`. */
  blank(spec: MemorySpec): RegionImage {
    this.#checkRoom(spec);
    return this.#image(spec.name, new Uint8Array(spec.bytes));
  }

  #image(name: string, bytes: Uint8Array): RegionImage {
    const image: RegionImage = new RegionImage(name, bytes, {
      host: this.#dependencies.host,
      isIdle: () => this.#isIdle(name),
      disposed: () => void this.#images.delete(image),
    });
    this.#images.add(image);
    return image;
  }

  #isIdle(name: string): boolean {
    const claim = this.#claims.get(name);
    return claim === undefined || claim.region === undefined && this.#isWithheld(name);
  }

  /** @throws `overloaded` unless both a region's image and the program's copy of it fit. */
  checkRoomToOpen(spec: MemorySpec): void {
    const heldBytes = this.#replicas.replicaOf(spec.name)?.replica.bytes.length ?? 0;
    this.#checkRoom(spec, 2 * Math.max(spec.bytes, heldBytes) - heldBytes);
  }

  /** @param addedBytes the memory that is about to be allocated. */
  #checkRoom({ name, bytes }: MemorySpec, addedBytes: number = bytes): void {
    const check = (needed: number, free: number, setting: string): void => {
      if (needed <= free) return;
      throw new MycnetError(
        "overloaded",
        `region "${name}" needs ${needed} bytes, but "${this.#dependencies.self.id}" has only ` +
          `${Math.max(0, free)} available within ${setting}`,
        { remedy: `Raise ${setting}, or remove another region.` },
      );
    };
    const others = sizeOf([...this.#images].filter((it) => it.name !== name));
    check(bytes, this.#config.maxRegionBytes - others, "plugins.replication.maxRegionBytes");
    check(addedBytes, this.#freeMemory(), "node.memoryLimit");
  }

  #freeMemory(): number {
    const openBytes = this.#claims.values().reduce((sum, it) => sum + (it.region?.size ?? 0), 0);
    return this.#config.memoryLimitBytes() - reserveBytes - sizeOf([...this.#images]) - openBytes;
  }
}

/** @throws `invalid_argument` unless the program's code can run what the region holds. */
function checkBuild(spec: MemorySpec, { fingerprints = [] }: OpenOptions, held: Held): void {
  checkVersion(spec, held.primary.record);
  const found = foreignFingerprint(held.image.bytes, fingerprints);
  if (found !== undefined) throw otherBuild(spec.name, found, fingerprints);
}

function sizeOf(copies: readonly { readonly bytes: Uint8Array }[]): number {
  return copies.reduce((sum, it) => sum + it.bytes.length, 0);
}

/** @throws `invalid_argument` for another kind of memory. */
export function checkIsRegion(spec: MemorySpec): void {
  if (spec.kind === kind) return;
  throw new MycnetError("invalid_argument", `name: "${spec.name}" is a ${spec.kind}, not a region`);
}

/** How to get a lost region back. */
export const lostRegionRemedy: string =
  "Load it with `mycnet memory load`, or start it empty with `mycnet memory remove`. With " +
  'ifLost: "empty", a lost region starts empty by itself.';

/** Returns the error for a region of which no copy is left. */
export function regionLost(name: string): MycnetError {
  const message = `all replicas of region "${name}" were lost`;
  return new MycnetError("memory_lost", message, { remedy: lostRegionRemedy });
}
