/**
 * Stores the committed signals whose run does not exist yet. The run's start may still be in
 * another shard's outbox, and the signal's sender can no longer get an error.
 */
import type { SentFields } from "../../../shared/fields/sent_fields.ts";
import { ordered, type Table } from "../../shards/engines/table.ts";

/** How long signals wait for their run, from the first one on, in ms. */
const keepMs = 24 * 3_600_000;

/** The estimated size of a stored signal, without its fields. */
const signalBytes = 100;

/** A signal that waits. Its value is in the row `signal/<row>`, as its sender has encoded it. */
export interface EarlySignal {
  readonly name: string;
  readonly row: number;
  readonly at: number;
  readonly fields?: SentFields | undefined;
}

/** The row `early/<id>`. */
export interface EarlyRow {
  readonly id: string;
  readonly expiresAt: number;
  /** Oldest first. There is at least one. */
  readonly signals: readonly EarlySignal[];
}

/** Returns the key of these signals' entry in the index by expiry. */
export function unclaimedRowOf({ expiresAt, signals }: EarlyRow): string {
  return `unclaimed/${ordered(expiresAt)}${ordered(signals[0].row)}`;
}

/** The early signals of one shard. */
export class EarlySignals {
  readonly #table: Table;

  constructor(table: Table) {
    this.#table = table;
  }

  get(id: string): EarlyRow | undefined {
    return this.#table.get(`early/${id}`);
  }

  add(id: string, signal: EarlySignal, time: number): void {
    const earlier = this.get(id);
    const signals = [...earlier?.signals ?? [], signal];
    const early = { id, expiresAt: earlier?.expiresAt ?? time + keepMs, signals };
    const bytes = signals.reduce((sum, it) => sum + signalBytes + (it.fields?.length ?? 0), 0);
    this.#table.set(`early/${id}`, early, bytes);
    if (earlier === undefined) this.#table.insert(unclaimedRowOf(early), id);
  }

  /** Returns the signals that expire first. */
  oldest(): EarlyRow | undefined {
    const [, id] = this.#table.first<string>("unclaimed/") ?? [];
    return id === undefined ? undefined : this.get(id);
  }

  /** Forgets a run's signals, but leaves their values. */
  remove(early: EarlyRow): void {
    this.#table.remove(unclaimedRowOf(early));
    this.#table.set(`early/${early.id}`, undefined);
  }
}
