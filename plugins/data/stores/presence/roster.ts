/** The presence entries that this node shows, by topic. */
import { Buffer } from "node:buffer";
import { entryId, type Row } from "./page.ts";

/** An entry with its node. */
export interface RosterEntry {
  readonly id: string;
  readonly node: string;
  readonly row: Row;
}

type Listener = (id: string) => void;

/** Indexes entries, and tells each topic's listeners of the changed ones. */
export class Roster {
  readonly #topics = new Map<string, Map<string, RosterEntry>>();
  readonly #listeners = new Map<string, Set<Listener>>();

  /** Returns the entries of a topic, by id. */
  entries(topic: string): ReadonlyMap<string, RosterEntry> {
    return this.#topics.get(topic) ?? new Map();
  }

  listen(topic: string, listener: Listener): Disposable {
    const listeners = this.#listeners.getOrInsertComputed(topic, () => new Set()).add(listener);
    return {
      [Symbol.dispose]: () => {
        listeners.delete(listener);
        if (listeners.size === 0) this.#listeners.delete(topic);
      },
    };
  }

  /** Applies a change of one page. @returns `after`, with the old objects for unchanged rows. */
  replace(node: string, before: readonly Row[], after: readonly Row[]): Row[] {
    const rows = after.map((row) => before.find((it) => isSameRow(it, row)) ?? row);
    for (const row of before) if (!rows.includes(row)) this.#remove(node, row);
    for (const row of rows) if (!before.includes(row)) this.#add(node, row);
    return rows;
  }

  #add(node: string, row: Row): void {
    const id = entryId(node, row.serial);
    this.#topics.getOrInsertComputed(row.topic, () => new Map()).set(id, { id, node, row });
    this.#listeners.get(row.topic)?.forEach((listener) => listener(id));
  }

  #remove(node: string, { topic, serial }: Row): void {
    const id = entryId(node, serial);
    const entries = this.#topics.get(topic);
    entries?.delete(id);
    if (entries?.size === 0) this.#topics.delete(topic);
    this.#listeners.get(topic)?.forEach((listener) => listener(id));
  }
}

/** True for the same entry with the same value. */
export function isSameRow(a: Row, b: Row): boolean {
  return a === b || a.serial === b.serial && Buffer.compare(a.value, b.value) === 0;
}
