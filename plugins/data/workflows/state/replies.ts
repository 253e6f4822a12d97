/**
 * The rows that remember something for a while, even beyond the end of its run. A row has one of
 * three uses:
 *
 * - It holds the reply to a signal. Its key is the _ticket_ with which the sender polls for it.
 * - It holds a signal's idempotency key that no longer fits into the run's row
 *   (../host/signal_keys.ts).
 * - It holds the seed of a run that was undone and deleted (../host/starts.ts).
 */
import { ordered, type Table } from "../../shards/engines/table.ts";
import { hashOf } from "./values.ts";

/** How long a sender can fetch its reply, from its request on, in ms. */
const keepMs = 24 * 3_600_000;
/** How long the seed of an undone run is kept, in ms. */
const keepSeedMs = 30 * keepMs;

/** The row `reply/<ticket>`. */
export interface Reply {
  /** The id of the run. */
  readonly id: string;
  readonly expiresAt: number;
  /** The `number` of the run whose body has received the signal. */
  readonly receivedBy?: number | undefined;
  readonly value?: Uint8Array | undefined;
  readonly refusal?: string | undefined;
  /** The entries of an idempotency key. See host/signal_keys.ts. */
  readonly keyEntries?: readonly string[] | undefined;
  readonly undoneSeed?: string | undefined;
}

/** Returns the key of a reply's entry in the index by expiry. */
export function expiryRowOf(ticket: string, { expiresAt }: Reply): string {
  return `replies/${ordered(expiresAt)}${ticket}`;
}

/** The replies of one shard. */
export class Replies {
  readonly #table: Table;
  readonly #time: () => number;
  readonly #changed: () => void;

  /** @param changed schedules a flush of the table. */
  constructor(table: Table, time: () => number, changed: () => void) {
    this.#table = table;
    this.#time = time;
    this.#changed = changed;
  }

  get(ticket: string): Reply | undefined {
    return this.#table.get(`reply/${ticket}`);
  }

  /** Notes that the sender of a signal waits for a reply, or keeps the entries of its key. */
  open(ticket: string, id: string, key?: Pick<Reply, "keyEntries">): void {
    this.#add(ticket, { id, expiresAt: this.#time() + keepMs, ...key });
  }

  /** Returns the seed of the latest run with an id that was undone and deleted. */
  undoneSeed(id: string): string | undefined {
    return this.get(hashOf("undone", id))?.undoneSeed;
  }

  keepUndoneSeed(id: string, undoneSeed: string): void {
    this.#add(hashOf("undone", id), { id, expiresAt: this.#time() + keepSeedMs, undoneSeed });
  }

  #add(ticket: string, reply: Reply): void {
    this.#table.set(`reply/${ticket}`, reply);
    this.#table.insert(expiryRowOf(ticket, reply), [ticket, reply.expiresAt]);
  }

  /** Changes a reply, unless it has been given or has expired. */
  update(ticket: string, change: Pick<Reply, "receivedBy" | "value" | "refusal">): void {
    const reply = this.get(ticket);
    if (reply === undefined || (reply.value ?? reply.refusal) !== undefined) return;
    this.#table.set(`reply/${ticket}`, { ...reply, ...change }, change.value?.length);
    this.#changed();
  }

  /** Deletes the oldest reply if it has expired. Returns that reply's expiry time. */
  expireOldest(): number {
    const first = this.#table.first<[ticket: string, expiresAt: number]>("replies/");
    if (first === undefined) return Infinity;
    const [key, [ticket, expiresAt]] = first;
    if (expiresAt > this.#time()) return expiresAt;
    this.#table.remove(key);
    this.#table.set(`reply/${ticket}`, undefined);
    this.#changed();
    return expiresAt;
  }
}
