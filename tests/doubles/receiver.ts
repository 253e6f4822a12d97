/** What the receiving side of delivery depends on, for tests of that side alone. */
import { type ArrivedMessage, type MessageVerdict, MycnetError } from "../../core/mod.ts";
import { Counters } from "../../plugins/communication/messaging/delivery/config.ts";
import type {
  DeadLetters,
  QueuePhase,
} from "../../plugins/communication/messaging/delivery/dead_letters.ts";
import { DeliveryStore } from "../../plugins/communication/messaging/delivery/store.ts";
import { text } from "./connections.ts";
import { deliveryConfigOf, MemoryDatabases } from "./delivery.ts";
import { fakeHost } from "./kernel.ts";

type Letter = Parameters<DeadLetters["add"]>[0];

/** A dead-letter queue whose answers a test sets. */
class FakeLetters {
  readonly letters: Letter[] = [];
  phase: QueuePhase | undefined;
  hasRoom = true;
  isNameFull = false;
  awaitsRoom = false;

  phaseOf = () => this.phase;
  isFull = () => this.isNameFull;
  retryWhenRoom = () => void (this.awaitsRoom = true);

  add(letter: Letter): boolean {
    if (this.hasRoom) this.letters.push(letter);
    return this.hasRoom;
  }

  /** Returns the body, reason and attempts of each letter. */
  list(): string[] {
    return this.letters.map((it) => `${text(it.body)} ${it.reason} ${it.attempts}`);
  }
}

/** A real store in memory, a manual clock and a handler that records. Use with `using`. */
export class ReceiverParts implements Disposable {
  readonly host = fakeHost();
  readonly config = deliveryConfigOf({ attempts: 3, maxAge: "1m", maxSenders: 2 });
  readonly counters = new Counters();
  readonly dead = new FakeLetters();
  readonly #databases = new MemoryDatabases();
  readonly store = new DeliveryStore(this.#databases, this.host, this.config.outbox, () => {});
  /** The start of each body that reached the handler. A redelivered one ends with "!". */
  readonly calls: string[] = [];
  answer: (message: ArrivedMessage) => MessageVerdict = () => "taken";

  receive = (message: ArrivedMessage): MessageVerdict => {
    this.calls.push(text(message.body.subarray(0, 8)) + (message.redelivered ? "!" : ""));
    return this.answer(message);
  };

  /** Makes the handler wait, until the returned function ends its oldest run. */
  holdHandlers(): (error?: Error) => void {
    const runs: PromiseWithResolvers<void>[] = [];
    this.answer = () => {
      runs.push(Promise.withResolvers());
      return runs.at(-1)!.promise;
    };
    return (error) => error === undefined ? runs.shift()!.resolve() : runs.shift()!.reject(error);
  }

  /** Makes the next start or commit of a transaction fail. */
  failOnce(statement: "BEGIN" | "COMMIT"): void {
    const database = this.#databases.file();
    const { exec } = database;
    database.exec = (sql) => {
      if (!sql.startsWith(statement)) return exec.call(database, sql);
      database.exec = exec;
      throw new MycnetError("unavailable", "disk I/O error");
    };
  }

  [Symbol.dispose](): void {
    this.store[Symbol.dispose]();
    this.#databases[Symbol.dispose]();
  }
}
