/**
 * Saves the replicas that a stopping node could not hand over, and resumes them at its next start.
 *
 * A saved replica is like one that is cut off: it is current for as long as the record names it. So
 * saving needs no quorum. It resumes under a new id, so that no file is ever used twice.
 *
 * An outdated file stays until its memory has two copies again. If the memory is lost before that,
 * an operator can load the file.
 */
import {
  anySignal,
  backOff,
  codeOf,
  errorFields,
  type Holding,
  MycnetError,
  type Replica,
  stopExtended,
  type Store,
  textOf,
} from "../../../core/mod.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import type { LocalReplica } from "./local_replica.ts";
import { type MemoryRecord, replicaName, rolesChanged } from "./records.ts";
import { type Manifest, ReplicaFiles } from "./replica_files.ts";

/** The pauses between looks at a file. A change of its record ends a pause. */
const retries = { initial: 250, cap: 10_000, least: 0.5 };
/** How long a saved backup lets its primary go first, which may still be running, in ms. */
const primaryGraceMs = 2000;
/** How long a stop waits for a save, in ms. */
const saveMs = 600_000;

/** The steps that turn a file into a primary. */
export interface Revival {
  readonly record: MemoryRecord;
  readonly manifest: Manifest;
  load(replica: Replica, signal: AbortSignal): Promise<void>;
  /** Records the replica as the primary. Returns undefined if the file has become outdated. */
  claim(id: string, signal: AbortSignal): Promise<MemoryRecord | undefined>;
  /** Called in the turn in which the replica begins to lead. */
  used(): void;
}

/** The part of `ReplicaManager` that resuming needs. */
interface Replicas {
  revive(revival: Revival): Promise<void>;
  probe(record: MemoryRecord): Promise<"held" | "unreachable" | "departed" | "gone">;
}

interface Saved {
  readonly files: ReplicaFiles;
  manifest?: Manifest | undefined;
  phase: "waiting" | "damaged" | "outdated";
  /** The ids of attempts to resume that may be in the record, and have never led. */
  readonly claims: Set<string>;
  problem?: string | undefined;
}

/** This node's saved replicas. */
export class Suspension implements AsyncDisposable {
  readonly #dependencies: ReplicationDependencies;
  readonly #store: Store | undefined;
  readonly #saved = new Set<Saved>();
  #tending: Promise<unknown> | undefined;

  constructor(dependencies: ReplicationDependencies, store: Store | undefined) {
    this.#dependencies = dependencies;
    this.#store = store;
  }

  /** Finds the files. Until then, this node must not tell another that it lacks a replica. */
  async scan(): Promise<void> {
    if (this.#store === undefined) return;
    for (const files of await ReplicaFiles.list(this.#dependencies.host, this.#store)) {
      const manifest = await files.readManifest().catch(() => undefined); // It is tried again.
      this.#saved.add({ files, manifest, phase: "waiting", claims: new Set() });
    }
  }

  /** Resumes or removes each file, until the signal aborts. */
  resume(replicas: Replicas, signal: AbortSignal): void {
    this.#tending = Promise.all([...this.#saved].map((it) => this.#tend(it, replicas, signal)));
  }

  get canSave(): boolean {
    return this.#store !== undefined;
  }

  /** @throws `invalid_argument` if this node could not save a replica. */
  checkCanSave(): void {
    if (this.canSave) return;
    throw new MycnetError("invalid_argument", "saveOnStop: this node has no store", {
      remedy: 'Add "file": {} to mycnet.plugins.',
    });
  }

  /** True if the replica with this id may still resume. */
  has(id: string): boolean {
    return this.#waiting().some((it) => idsOf(it).includes(id));
  }

  /** The record known to a replica that may still resume. */
  recordOf(name: string): MemoryRecord | undefined {
    return this.#waiting().map((it) => it.manifest?.record).find((it) => it?.name === name);
  }

  /** The replicas that must resume before this node can leave. */
  holdings(): Holding[] {
    return this.#waiting().map((it) => ({ name: nameOf(it), obstacle: it.problem }));
  }

  problems(): string[] {
    return [...this.#saved].flatMap((it) => it.problem ?? []).slice(0, 3);
  }

  /** Saves a replica whose role has ended, if its memory asks for that. Never rejects. */
  async save(local: LocalReplica): Promise<void> {
    const { host, records } = this.#dependencies;
    const { id, record, replica, checkpoint } = local;
    if (this.#store === undefined || !record.saveOnStop && replica.suspend === undefined) return;
    const log = host.log.with({ memory: record.name });
    const files = new ReplicaFiles(host, this.#store, id);
    const superseded = new AbortController();
    using _listener = host.on(rolesChanged, () => {
      const now = records.watched().find((it) => it.name === record.name);
      if (now === undefined || now.version <= record.version) return;
      if (names(record, [id]) && !names(now, [id])) superseded.abort();
    });
    host.emit(stopExtended, saveMs);
    try {
      const whole = { length: replica.bytes.length, state: new Uint8Array() };
      const suspended = replica.suspend === undefined ? whole : await replica.suspend();
      if (suspended === undefined) return;
      const manifest = { ...suspended, record, ids: [id], checkpoint };
      await files.write(manifest, replica, superseded.signal);
      log.info("Saved a memory for the next start.", { files: files.place });
      this.#saved.add({ files, manifest, phase: "waiting", claims: new Set() });
    } catch (error) {
      if (!superseded.signal.aborted) log.error("Failed to save a memory.", errorFields(error));
      return await files.remove().catch(() => {}); // The next start removes what is left.
    }
    for (const it of this.#saved) {
      const isReplaced = it.phase === "outdated" && it.manifest?.record.name === record.name;
      if (isReplaced) await this.#remove(it).catch(() => {});
    }
  }

  /** Keeps the files current whose change of the record has an unknown outcome. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#tending;
    for (const saved of this.#waiting().filter((it) => it.claims.size > 0)) {
      await saved.files.writeManifest({ ...saved.manifest!, ids: idsOf(saved) });
    }
  }

  #waiting(): Saved[] {
    return [...this.#saved].filter((it) => it.phase === "waiting");
  }

  async #remove(saved: Saved): Promise<void> {
    saved.phase = "outdated";
    await saved.files.remove();
    this.#saved.delete(saved);
  }

  async #tend(saved: Saved, replicas: Replicas, signal: AbortSignal): Promise<void> {
    const { host } = this.#dependencies;
    for (let round = 0; this.#saved.has(saved) && !signal.aborted; round++) {
      const changed = new AbortController();
      using _listener = host.on(rolesChanged, (name) => {
        if (name === saved.manifest?.record.name) changed.abort();
      });
      try {
        await this.#review(saved, replicas, signal);
      } catch (error) {
        if (signal.aborted) return;
        if (codeOf(error) === "corrupted") saved.phase = "damaged";
        const problem = `${nameOf(saved)} cannot resume: ${textOf(error)}`;
        if (problem !== saved.problem) host.log.warn("A saved memory cannot resume.", { problem });
        saved.problem = problem;
      }
      await backOff(host, retries, round, anySignal(signal, changed.signal));
    }
  }

  async #review(saved: Saved, replicas: Replicas, signal: AbortSignal): Promise<void> {
    const { host, records } = this.#dependencies;
    if (saved.manifest === undefined && saved.phase === "damaged") {
      const isNamed = (await records.all()).some((it) => names(it, idsOf(saved)));
      if (!isNamed) return await this.#remove(saved);
    }
    saved.manifest ??= await saved.files.readManifest();
    if (saved.manifest === undefined) return await this.#remove(saved);
    const known = saved.manifest.record;
    const read = () => records.change(known, () => undefined, signal);
    let record = await read();
    if (record?.backup !== undefined && this.has(record.backup.id)) {
      await host.sleep(primaryGraceMs, signal);
      record = await read();
      // A running primary takes this node as its backup again, or drops it from the record.
      const isBackup = record?.backup !== undefined && this.has(record.backup.id);
      if (isBackup && await this.#hasRunningPrimary(record!, signal)) return;
    }
    if (record === undefined) return await this.#remove(saved);
    if (!names(record, idsOf(saved))) await this.#retire(saved, record, replicas);
    else if (saved.phase !== "damaged") await replicas.revive(this.#revivalOf(saved, record));
  }

  async #hasRunningPrimary({ name, primary }: MemoryRecord, signal: AbortSignal): Promise<boolean> {
    const asked = this.#dependencies.ask(primary.node, { do: "status", name }, signal);
    return await asked.then((status) => status !== null, () => false);
  }

  /** Removes an outdated file, or offers it to the operator if nothing newer is left. */
  async #retire(saved: Saved, record: MemoryRecord, replicas: Replicas): Promise<void> {
    if (saved.phase === "damaged") return await this.#remove(saved);
    saved.phase = "outdated";
    const state = await replicas.probe(record);
    // Only a region has a command that loads it.
    const isUseless = record.kind !== "region" || state === "held" && record.backup !== undefined;
    if (isUseless) return await this.#remove(saved);
    saved.problem = state === "gone"
      ? `${nameOf(saved)} is outdated, and was not resumed. To go back to it, run ` +
        `\`cat ${saved.files.place} | mycnet memory load ${record.name} -\``
      : undefined;
  }

  #revivalOf(saved: Saved, record: MemoryRecord): Revival {
    const { host, records, self } = this.#dependencies;
    return {
      record,
      manifest: saved.manifest!,
      load: (replica, signal) => saved.files.readImage(replica.bytes, signal),
      async claim(id, signal) {
        const ids = idsOf(saved);
        const primary = replicaName(self, id);
        const promote = (it: MemoryRecord) =>
          names(it, ids) ? { ...it, epoch: it.epoch + 1, primary, backup: undefined } : undefined;
        saved.claims.add(id);
        const claimed = await records.change(record, promote, signal);
        return claimed?.primary.id === id ? claimed : undefined;
      },
      used() {
        saved.claims.clear();
        saved.phase = "outdated";
        saved.problem = undefined;
        host.log.info("Resumed a saved memory.", { memory: record.name });
      },
    };
  }
}

function idsOf({ manifest, files, claims }: Saved): string[] {
  return [...manifest?.ids ?? [files.id], ...claims];
}

function names({ primary, backup }: MemoryRecord, ids: readonly string[]): boolean {
  return ids.some((id) => id === primary.id || id === backup?.id);
}

function nameOf({ manifest }: Saved): string {
  return manifest
    ? `the saved ${manifest.record.kind} "${manifest.record.name}"`
    : "a saved memory";
}
