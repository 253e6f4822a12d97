/** The record of acknowledged writes, and of the events that are documented to lose some. */
import type { LifeState } from "./state.ts";

/**
 * - `restore`: the data goes back to a backup.
 * - `crash`, `wipe`: a node dies, or loses its disk, before it has passed a write on.
 * - `memory`: a second node goes down before a fault or an outage is repaired.
 * - `unsaved`: the same, unless all of them stop gracefully and keep their disks.
 */
type Hazard = "restore" | "crash" | "wipe" | "memory" | "unsaved";

interface Write {
  readonly atMs: number;
  /** The node that took the write, until a check has found it. */
  onlyOn: string | undefined;
}

/** The acknowledged writes of one workload. */
export class Ledger {
  readonly writes = new Map<string, Write>();

  constructor(readonly hazards: readonly Hazard[], readonly life: LifeState) {}

  acknowledge(id: string, onlyOn?: string): void {
    this.writes.set(id, { atMs: this.life.sim.now, onlyOn });
  }

  /** Notes the node that has the only copy of all writes, or with undefined that none has. */
  noteOnlyCopy(node: string | undefined): void {
    for (const write of this.writes.values()) write.onlyOn = node;
  }

  /** Makes a read, which must show once each write that was acknowledged before it began. */
  async read(what: string, read: () => Promise<readonly string[]>): Promise<readonly string[]> {
    const beganMs = this.life.sim.now;
    const expected = [...this.writes.keys()];
    const shown = await read();
    const [problem] = this.#problems(shown, expected.filter((id) => this.writes.has(id)));
    if (problem !== undefined) this.life.wrongAnswer(`in ${what}, ${problem}`, beganMs);
    return shown;
  }

  /** Names the acknowledged writes that are not stored, and any that is stored twice. */
  compare(stored: readonly string[]): string[] {
    for (const [id, write] of this.writes) if (stored.includes(id)) write.onlyOn = undefined;
    return this.#problems(stored, [...this.writes.keys()]);
  }

  #problems(stored: readonly string[], expected: readonly string[]): string[] {
    const problems: string[] = [];
    const seen = new Set<string>();
    for (const id of stored) {
      if (seen.has(id)) problems.push(`${id} was applied twice`);
      seen.add(id);
    }
    for (const id of expected.filter((it) => !seen.has(it))) {
      const atMs = Math.round(this.writes.get(id)!.atMs);
      problems.push(`${id} is missing, but was acknowledged at ${atMs} ms`);
    }
    return problems;
  }
}

/** All ledgers of a life. */
export class Ledgers {
  readonly #life: LifeState;
  readonly #ledgers: Ledger[] = [];
  /** The machines on which a node has lost its memory since the cluster was last healthy. */
  readonly #emptied = new Set<string>();
  #hasLostUnsaved = false;

  constructor(life: LifeState) {
    this.#life = life;
  }

  get writeCount(): number {
    return this.#ledgers.reduce((sum, it) => sum + it.writes.size, 0);
  }

  /** Starts a ledger whose writes must survive everything but these hazards. */
  open(...hazards: Hazard[]): Ledger {
    const ledger = new Ledger(hazards, this.#life);
    this.#ledgers.push(ledger);
    return ledger;
  }

  allowLoss(hazard: Hazard, isAffected: (write: Write) => boolean): void {
    for (const { writes } of this.#ledgers.filter((it) => it.hazards.includes(hazard))) {
      for (const [id, write] of writes) if (isAffected(write)) writes.delete(id);
    }
  }

  /** @param isSaved true if the node has stopped gracefully, and keeps its disk. */
  noteLostMemory(machine: string, isSaved: boolean): void {
    this.#hasLostUnsaved ||= !isSaved;
    this.#emptied.add(machine);
    if (!this.#life.isDisturbed || this.#emptied.size < 2) return;
    this.allowLoss("memory", () => true);
    if (this.#hasLostUnsaved) this.allowLoss("unsaved", () => true);
  }

  noteRecovery(): void {
    this.#emptied.clear();
    this.#hasLostUnsaved = false;
  }
}
