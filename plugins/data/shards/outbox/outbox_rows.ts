/**
 * The rows of the outbox: messages that handlers have sent, and that are not delivered yet.
 *
 * They are stored as idempotency results of the empty session key, which no session can have. That
 * way they outlive their session, are part of backups, and stay together and in order in a restore.
 * The idempotency key is `<destination>/<position>`, and positions rise with time.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { idempotencyRow, type ReadRow, type Row } from "@mycnet/protocols/sessions";
import type { Host } from "../../../../core/mod.ts";
import {
  type BatchLimit,
  type BatchNumber,
  type Destination,
  formatDestination,
  type OutboxReceiver,
} from "./receiver.ts";
import { encodeKeyedResult, type KeyedResultTuple } from "../rows/keyed_results.ts";
import type { RowRange } from "../rows/row_order.ts";

/** The start of `idempotencyRow("", ...)`, up to the quotation mark that opens the second key. */
const prefix = 'i"""';
const ticksPerMs = 1000;
/** A hybrid logical clock, which orders the rows across a failover to a host with a slower clock. */
const clockRow = "o.clock";

/** The messages of one handler, or a numbered batch. */
export interface StoredMessage {
  /** Set on a batch. */
  readonly from?: BatchNumber | undefined;
}

/** All rows of the destinations whose names follow `after`. */
export function outboxRowsAfter(after: string | undefined): RowRange {
  return { after: after === undefined ? prefix : outboxRowsOf(after).before, before: `${prefix}~` };
}

/** The rows of one destination. */
export function outboxRowsOf(destination: string): RowRange {
  return { after: `${prefix}${destination}/`, before: `${prefix}${destination}/~` };
}

/** Returns the name of an outbox row's destination, or undefined for any other row. */
export function destinationOfRow(row: string): string | undefined {
  return row.startsWith(prefix) ? row.slice(prefix.length, row.indexOf("/")) : undefined;
}

/** Returns the keys of the messages among a change's rows. */
export function messageRowsIn(rows: Iterable<Row>): string[] {
  const keys: string[] = [];
  for (const { key } of rows) if (key.startsWith(prefix)) keys.push(key);
  return keys;
}

/** Returns the write that stores a message. */
export function outboxRow(destination: string, position: string, message: StoredMessage): Row {
  // A `KeyedResult` that never expires.
  const value = encodeKeyedResult({
    fingerprint: new Uint8Array(),
    result: encode(message),
    expires: 0,
  });
  return { key: idempotencyRow("", `${destination}/${position}`), value, due: 0 };
}

/** Decodes the value of an outbox row. */
export function messageOf(value: Uint8Array): StoredMessage {
  const [_fingerprint, message] = decode(value) as KeyedResultTuple;
  return decode(message) as StoredMessage;
}

/** The messages that one handler sends. */
export class SentMessages {
  readonly #byDestination = new Map<string, { receiver: OutboxReceiver; messages: object[] }>();
  readonly #limits = new Map<OutboxReceiver, BatchLimit<object>>();

  /** The names of their destinations. */
  get destinations(): Iterable<string> {
    return this.#byDestination.keys();
  }

  /** @throws `too_large`. */
  add(receiver: OutboxReceiver, destination: Destination, message: object): void {
    const name = formatDestination(destination);
    this.#limits.getOrInsertComputed(receiver, () => receiver.newLimit()).add(message);
    this.#byDestination.getOrInsert(name, { receiver, messages: [] }).messages.push(message);
  }

  /** Returns the writes that store them. */
  rows(host: Pick<Host, "id" | "wallTime">, read: ReadRow): Row[] {
    const stored = read(clockRow);
    const clock = Math.max(
      Math.floor(host.wallTime()) * ticksPerMs,
      stored ? Number(decode(stored)) + 1 : 0,
    );
    const sortableClock = clock.toString(36).padStart(11, "0");
    // Transactions that have not committed yet may read the same clock, so an id tells them apart.
    const position = sortableClock + host.id().slice(0, 16);
    const rows = Array.from(
      this.#byDestination,
      ([name, { receiver, messages }]) => outboxRow(name, position, receiver.merge(messages)),
    );
    return [...rows, { key: clockRow, value: encode(clock), due: 0 }];
  }
}
