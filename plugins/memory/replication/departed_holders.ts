/**
 * Decides when to stop waiting for the ephemeral holders of a memory, such as replaced pods.
 *
 * This node may be the one that is cut off. So the time counts only while it keeps reading the
 * memory's record from the coordination store, and finds no holder each time.
 */
import type { Host, MemberStates, Peers, Spores } from "../../../core/mod.ts";
import { LruCache } from "../../shared/collections/lru_cache.ts";
import type { MemoryRecord } from "./records.ts";

/** How long ephemeral holders may be unreachable before their copies count as lost, in ms. */
const departedAfterMs = 60_000;
/** A longer pause between two searches starts the wait again, in ms. */
const maxPauseMs = 30_000;
const maxMemories = 10_000;

/** What a node knows of others without a link to them. */
interface Witnesses {
  readonly peers: Peers;
  readonly memberStates: Iterable<MemberStates>;
  readonly spores: Iterable<Spores>;
}

/** Asks gossip. Without that, a node's directory record lasts while any node hears from it. */
export function seemsToRun({ peers, memberStates, spores }: Witnesses, node: string): boolean {
  if (peers.get(node)?.state === "alive") return true;
  if ([...memberStates].length > 0) return false;
  return [...spores].some((it) => it.table.tier("latent").get(`services/${node}`) !== undefined);
}

/** The searches that have found no holder of one version of a record. */
interface Absence {
  readonly version: number;
  readonly sinceMs: number;
  lastMs: number;
}

/** Tracks the memories whose ephemeral holders do not answer. */
export class DepartedHolders {
  readonly #clock: Pick<Host, "now">;
  readonly #absences = new LruCache<Absence>(maxMemories);

  constructor(clock: Pick<Host, "now">) {
    this.#clock = clock;
  }

  /** Notes a search for the holders of a record that has just been read. True if they are given up. */
  noteAbsent({ name, version }: MemoryRecord): boolean {
    const nowMs = this.#clock.now();
    let absence = this.#absences.get(name);
    if (absence?.version !== version || nowMs - absence.lastMs > maxPauseMs) {
      absence = this.#absences.set(name, { version, sinceMs: nowMs, lastMs: nowMs });
    }
    absence.lastMs = nowMs;
    return nowMs - absence.sinceMs >= departedAfterMs;
  }

  /** Notes that a holder has answered, or may be running. */
  notePresent({ name }: MemoryRecord): void {
    this.#absences.delete(name);
  }
}
