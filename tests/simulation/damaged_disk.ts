// Damages the files of a simulated machine that is down. Its SQLite files are real ones for that.
import { DatabaseSync } from "node:sqlite";
import { databases } from "../../core/contracts/store.ts";
import type { Node } from "../../mod.ts";
import type { SimNode, Simulation } from "../../simulation.ts";
import { rotRows, type RowName } from "../harness/session_rows.ts";
import { storeOf } from "./coordination/damage.ts";

// A simulation replaces the functions of `Deno`.
const { readFileSync, writeFileSync } = Deno;

export const damages = ["truncated", "flipped", "missing", "older"] as const;
export type Damage = typeof damages[number];

/** The kinds of file, by their names. */
export const fileKinds = {
  "shard journal": /^shards-.*\.(journal|parked)$/,
  "sessions.db": /^sessions\.db$/,
  "Raft file": /^raft-\d+\.(journal|snapshot)$/,
} as const;
export type FileKind = keyof typeof fileKinds;

/** Bytes of SQLite's header whose damage reads as a newer format, which a node refuses to touch. */
const versionBytes = [18, 60, 61, 62, 63];

export class DamagedDisk {
  readonly #paths = new Map<DatabaseSync, string>();
  #databases: Map<string, DatabaseSync> | undefined;
  #older = new Map<string, Uint8Array>();
  node!: SimNode<Node>;

  /** @param prefix the start of the paths of its real files. */
  constructor(readonly sim: Simulation, readonly prefix: string) {}

  /** Call this at each start, before the node hosts sessions. */
  mount(node: Node): void {
    if (this.#databases !== undefined) return;
    const simulated = node.get(databases);
    const { files, open } = simulated;
    this.#databases = files;
    simulated.open = (name: string) => {
      if (name.startsWith("sessions.db") && !files.has(name)) this.#putDatabase(name);
      return open.call(simulated, name);
    };
  }

  /** Returns all files of the kinds that can be damaged. */
  async files(): Promise<Map<string, Uint8Array>> {
    const files = new Map<string, Uint8Array>();
    for (const name of await this.#store.list()) {
      const isKnown = Object.values(fileKinds).some((it) => it.test(name));
      if (isKnown) files.set(name, this.node.disk.peek(name)!);
    }
    const path = this.#paths.get(this.#databases!.get("sessions.db")!);
    if (path !== undefined) files.set("sessions.db", readFileSync(path));
    return files;
  }

  /** Takes the copy that the damage "older" puts back. */
  async backUp(): Promise<void> {
    this.#older = await this.files();
  }

  /** Damages one file of these kinds. "missing" and "older" may apply to all of them. */
  async damage(kinds: readonly FileKind[], damage: Damage): Promise<void> {
    const { random } = this.sim;
    const files = await this.files();
    const isWanted = (name: string) => kinds.some((it) => fileKinds[it].test(name));
    const present = [...files.keys()].filter(isWanted);
    if (present.length === 0) return;
    const name = random.pick(present);
    const bytes = files.get(name)!;
    const used = bytes.findLastIndex((it) => it !== 0) + 1;
    // The end holds the latest writes.
    let at = random.chance(0.5)
      ? random.below(used || 1)
      : Math.max(0, used - 1 - random.below(900));
    if (damage === "flipped" && name === "sessions.db") {
      // Most of a small database is empty space.
      while (bytes[at] === 0 && random.chance(0.99)) at = random.below(used);
      if (versionBytes.includes(at)) at = 0;
    }
    const whole = kinds.length > 1 || random.chance(0.5);
    this.sim.note(`damage: ${this.node.name} ${name} ${damage} at ${at}, all: ${whole}`);
    if (damage === "truncated") return await this.put(name, bytes.slice(0, at));
    if (damage === "flipped") {
      bytes[at] ^= 1 << random.below(8);
      return await this.put(name, bytes);
    }
    const all = new Set([...present, ...[...this.#older.keys()].filter(isWanted)]);
    for (const it of whole ? all : [name]) {
      await this.put(it, damage === "older" ? this.#older.get(it) : undefined);
    }
  }

  /** The session database. */
  get sessions(): DatabaseSync {
    return this.#databases!.get("sessions.db")!;
  }

  /** Damages rows of the session database, by default all. */
  rot(isChosen?: (row: RowName) => boolean): void {
    rotRows(this.sessions, isChosen);
  }

  /** Replaces a file, or removes it. */
  async put(name: string, bytes: Uint8Array | undefined): Promise<void> {
    if (name === "sessions.db") {
      this.#databases!.get(name)?.close();
      this.#databases!.delete(name);
      if (bytes !== undefined) this.#putDatabase(name, bytes);
    } else if (bytes === undefined) await this.#store.remove(name);
    else await this.#store.write(name, bytes);
  }

  get #store() {
    return storeOf(this.node);
  }

  #putDatabase(name: string, bytes: Uint8Array = new Uint8Array()): void {
    const path = `${this.prefix}-${this.#paths.size}`;
    writeFileSync(path, bytes);
    const database = new DatabaseSync(path);
    try {
      database.exec("PRAGMA synchronous=OFF; PRAGMA journal_mode=MEMORY");
    } catch {
      // The file is damaged, which is for the node to find out.
    }
    this.#paths.set(database, path);
    this.#databases!.set(name, database);
  }
}

/** Returns the names of a machine's shard journal segments. */
export async function journalsOf(node: SimNode<Node>): Promise<string[]> {
  return (await storeOf(node).list()).filter((it) => /^shards.*-(?!0{8})\d{8}\.journal$/.test(it));
}

/** Flips a bit a few writes before the end of a machine's first segment. Returns its name. */
export async function damageJournal(node: SimNode<Node>): Promise<string> {
  const [name] = await journalsOf(node);
  const bytes = node.disk.peek(name)!;
  bytes[((bytes.findLastIndex((it) => it !== 0) >> 9) - 3) * 512 + 1] ^= 1;
  await storeOf(node).write(name, bytes);
  return name;
}
