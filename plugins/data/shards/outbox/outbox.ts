/**
 * A transactional outbox: delivers the messages that a shard's handlers have sent, in order and
 * exactly once. A handler's messages are rows of its own commit (outbox_rows.ts).
 *
 * Each destination has a delivery loop:
 * 1. It replaces the destination's oldest rows by one numbered batch, and waits for that commit.
 * 2. It sends the batch until the destination has it. The number lets the receiver skip repeats.
 * 3. It deletes the batch.
 *
 * Messages cannot be numbered when they are sent, because transactions may commit in another order
 * than their handlers ran.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import { backOff, CallError, codeOf, textOf, withoutCallContext } from "../../../../core/mod.ts";
import { deletionOf } from "../rows/row_order.ts";
import type { ShardType } from "../term/shard_type.ts";
import type { Term } from "../term/term.ts";
import type { TermPart } from "../term/term_part.ts";
import { DeliveryWaits } from "./delivery_waits.ts";
import {
  destinationOfRow,
  messageOf,
  outboxRow,
  outboxRowsAfter,
  outboxRowsOf,
  type SentMessages,
  type StoredMessage,
} from "./outbox_rows.ts";
import {
  type BatchLimit,
  type BatchNumber,
  destinationLabel,
  itemsOf,
  keylessLabel,
  type OutboxReceiver,
  parseDestination,
  receiverOf,
} from "./receiver.ts";

/** The row that stores the shard's {@linkcode Sender}. */
const senderRow = "o";
const retries = { initial: 100, cap: 5000, least: 0.5 };
/** With this many calls' messages undelivered, handlers cannot send more to that destination. */
const maxBacklog = 10_000;

/** The sequence numbers that a sender may use in one ms, without overtaking the clock. */
const sequencesPerMs = 1000;

/**
 * The shard's identity as a sender, and the number of its last batch. A restore or a loss of data
 * starts a new `history`, in which numbers could repeat, so the shard then takes a new `id`.
 */
interface Sender {
  readonly history: string;
  readonly id: string;
  readonly sequence: number;
}

type StoredSender = [history: string, id: string, sequence: number];

/** The state of one destination's loop. It exists only while the loop runs. */
interface Delivery {
  /** The undelivered rows of this term. */
  backlog: number;
  /** The failed attempts since the last delivered batch. */
  failures: number;
  problem?: string | undefined;
  /** The calls that wait until their messages are delivered. */
  readonly waits: DeliveryWaits;
}

/** The next messages to send. */
interface Batch {
  readonly row: Row;
  /** The key of the oldest row that it contains. */
  readonly firstKey: string;
}

/** The outbox of one term. */
export class Outbox implements TermPart {
  readonly #type: ShardType;
  readonly #receivers: Iterable<OutboxReceiver>;
  readonly #term: Term;
  readonly #deliveries = new Map<string, Delivery>();

  constructor(type: ShardType, term: Term, receivers: Iterable<OutboxReceiver>) {
    this.#type = type;
    this.#term = term;
    this.#receivers = receivers;
  }

  /** Why messages cannot be delivered, if they cannot. */
  get warning(): string | undefined {
    return this.#deliveries.values().find((it) => it.problem)?.problem;
  }

  /** Delivers the rows of an earlier term or a backup. */
  resume(): void {
    try {
      let name: string | undefined;
      while (this.#term.deliversMessages) {
        // One row for each destination is enough to start its loop. The scan then skips its others.
        const [row]: Iterable<Row> = this.#term.copy.scan(outboxRowsAfter(name));
        if (row === undefined) return;
        this.#handleRow(row);
        name = destinationOfRow(row.key);
      }
    } catch {
      // The copy is damaged, which it reports itself. Retry until the shard moves or is readable.
      this.#type.host.sleep(retries.cap, this.#term.primary.signal).then(
        () => this.resume(),
        () => {},
      );
    }
  }

  committed(rows: readonly Row[]): void {
    for (const row of rows) this.#handleRow(row);
  }

  /** @throws `overloaded` if too many earlier messages are undelivered. */
  checkRoom(sent: SentMessages | undefined): void {
    if (sent === undefined) return;
    for (const name of sent.destinations) {
      const { backlog = 0, problem } = this.#deliveries.get(name) ?? {};
      if (backlog < maxBacklog) continue;
      const { type, key } = parseDestination(name);
      const message = problem ?? `the ${itemsOf(type)} of ${backlog} calls wait for "${key}"`;
      throw new CallError("overloaded", message);
    }
  }

  /**
   * Returns the last row of each destination. A caller that does not know its own rows waits for
   * these.
   */
  lastRows(): string[] {
    return [...this.#deliveries.keys()].flatMap((name) => {
      const [last] = this.#term.scanBackward(outboxRowsOf(name));
      return last?.key ?? [];
    });
  }

  /**
   * Waits until committed rows are delivered. See delivery_waits.ts for when it gives up.
   * @param deadlineMs the time that the waiting call has left. The wait takes at most half of it.
   * @throws if the shard moves meanwhile. The call's retry then waits on the next primary.
   */
  async untilDelivered(rows: readonly string[], deadlineMs: number): Promise<void> {
    const waits = rows.map((row) => {
      const delivery = this.#deliveries.get(destinationOfRow(row) ?? "");
      return delivery?.waits.until(row, deadlineMs / 2);
    });
    await Promise.all(waits);
    if (!this.#term.isOpen) throw this.#term.notOwner(true);
  }

  /**
   * Counts a committed outbox row, and starts its destination's loop if needed. Ignores other rows.
   */
  #handleRow({ key, value }: Row): void {
    const name = destinationOfRow(key);
    if (name === undefined) return;
    const known = this.#deliveries.get(name);
    if (known !== undefined) known.backlog = Math.max(0, known.backlog + (value ? 1 : -1));
    else if (value !== undefined) void withoutCallContext(() => this.#runDelivery(name));
  }

  async #runDelivery(name: string): Promise<void> {
    const { host } = this.#type;
    const term = this.#term;
    const waits = new DeliveryWaits(term.deadlines);
    const delivery: Delivery = { backlog: 1, failures: 0, waits };
    this.#deliveries.set(name, delivery);
    await host.barrier(); // The log is applying an entry now, during which nothing may be appended.
    while (term.deliversMessages) {
      const startedMs = host.now();
      try {
        const restoreAtStart = term.restore; // Each change of that state makes a new object.
        const batch = this.#findOrWriteBatch(name);
        if (batch === undefined) break;
        waits.sending(batch.firstKey);
        await term.untilCommitted(); // No receiver may see a number that could still be lost.

        await this.#deliver(name, batch.row);
        waits.delivered();
        host.mark?.("outbox.delivered");

        // After a restore, the row may hold another batch, which must not be deleted unsent.
        if (term.restore !== restoreAtStart) continue;
        term.write([deletionOf(batch.row.key)]);
        delivery.failures = 0;
        delivery.problem = undefined;
      } catch (error) {
        waits.giveUp();
        delivery.problem = this.#reportFailure(name, error, delivery.failures === 0);
        await this.#waitBeforeRetry(delivery, host.now() - startedMs);
      }
    }
    waits.giveUp();
    this.#deliveries.delete(name);
  }

  /**
   * Counts a failure and backs off. After a long attempt the backoff starts afresh, so that the
   * next attempt is already waiting when the receiver returns.
   */
  #waitBeforeRetry(delivery: Delivery, attemptMs: number): Promise<unknown> {
    const backoffs = attemptMs > retries.cap ? 0 : delivery.failures;
    delivery.failures++;
    return backOff(this.#type.host, retries, backoffs, this.#term.primary.signal);
  }

  /** Logs the first failure, and returns the problem for health, which names no key. */
  #reportFailure(name: string, error: unknown, isFirst: boolean): string {
    const destination = parseDestination(name);
    const items = `${itemsOf(destination.type)} of "${this.#type.name}"`;
    if (isFirst) {
      const fields = { items, to: destinationLabel(destination), reason: textOf(error) };
      this.#type.host.log.warn("A shard's messages could not be delivered", fields);
    }
    return `${items} wait for ${keylessLabel(destination)} (${codeOf(error) ?? "internal"}); ` +
      "this node's log has the error";
  }

  #deliver(name: string, { value }: Row): Promise<unknown> {
    const batch = messageOf(value!) as { readonly from: BatchNumber };
    return this.#receiverOf(name).deliver(parseDestination(name), batch, this.#term.primary.signal);
  }

  #receiverOf(name: string): OutboxReceiver {
    return receiverOf(this.#receivers, parseDestination(name));
  }

  /**
   * Returns the destination's numbered batch. If there is none, it builds one from the oldest rows.
   */
  #findOrWriteBatch(name: string): Batch | undefined {
    let limit: BatchLimit<object> | undefined;
    const messages: StoredMessage[] = [];
    const keys: string[] = [];
    for (const row of this.#term.scan(outboxRowsOf(name))) {
      const message = messageOf(row.value);
      const isNumbered = message.from !== undefined;
      if (isNumbered) return { row, firstKey: row.key };
      limit ??= this.#receiverOf(name).newLimit();
      const fits = limit.tryAdd(message);
      if (!fits && messages.length > 0) break;
      messages.push(message);
      keys.push(row.key);
    }
    return messages.length === 0 ? undefined : this.#writeBatch(name, keys, messages);
  }

  /** Replaces the rows with these keys by one numbered batch of their messages. */
  #writeBatch(name: string, keys: readonly string[], messages: StoredMessage[]): Batch {
    const { history, id: senderId, sequence } = this.#nextSender();
    const sender: StoredSender = [history, senderId, sequence];
    const merged = this.#receiverOf(name).merge(messages);
    // The exclamation mark sorts the batch before the destination's other rows.
    const row = outboxRow(name, `!${senderId}`, { ...merged, from: [senderId, sequence] });
    const writes = keys.map((it) => deletionOf(it));
    writes.push(row, { key: senderRow, value: encode(sender), due: 0 });
    this.#term.write(writes);
    return { row, firstKey: keys[0] };
  }

  /**
   * Sequence numbers follow the clock. A shard that has gone back to a copy of its disk would
   * otherwise use some again, and their receivers would skip the new messages as repeats.
   */
  #nextSender(): Sender {
    const term = this.#term;
    const { host } = this.#type;
    const history = `${term.primary.lineage}/${term.restore.run}`;
    const stored = term.read(senderRow);
    const [lastHistory, id, lastSequence] = stored ? decode(stored) as StoredSender : [];
    const byClock = Math.floor(host.wallTime()) * sequencesPerMs;
    if (lastHistory !== history) return { history, id: host.id(), sequence: byClock };
    return { history, id: id!, sequence: Math.max(lastSequence! + 1, byClock) };
  }
}
