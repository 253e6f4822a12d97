/** Gathers the changes of shard records that all logs of a node make, and sends them in batches. */
import type { CommitResult, Coordination, Host } from "../../../../core/mod.ts";
import { RecordBatch, type RecordWrite } from "./record_batch.ts";

/** The most batches in flight. */
const maxInFlight = 8;
/**
 * While this many batches are in flight, a batch that is not full waits for more writes. With 1, a
 * single slow transaction would hold up every log.
 */
const gatherInFlight = 2;

/** The writer of a node's shard records. Each shard has at most one write waiting. */
export class RecordWriter {
  readonly #host: Host;
  readonly #engine: Coordination;
  readonly #signal: AbortSignal;
  /** The batches that have not been sent. Only the last takes further writes. */
  readonly #waiting: RecordBatch[] = [];
  #inFlight = 0;
  #isSendDue = false;
  #changedMs = -Infinity;

  /** @param signal gives up the batches in flight. */
  constructor(host: Host, engine: Coordination, signal: AbortSignal) {
    this.#host = host;
    this.#engine = engine;
    this.#signal = signal;
  }

  /** For how long no record of any log has changed, in ms. It is 0 while this node writes one. */
  get quietMs(): number {
    return this.#inFlight + this.#waiting.length > 0 ? 0 : this.#host.now() - this.#changedMs;
  }

  /** Notes that some node has changed a record. */
  noteChange(): void {
    this.#changedMs = this.#host.now();
  }

  /** Writes a record with the next batch. */
  write(write: RecordWrite): Promise<CommitResult> {
    if (!this.#waiting.at(-1)?.accepts(write)) {
      this.#waiting.push(new RecordBatch(this.#engine, this.#signal));
      this.#sendSoon();
    }
    return this.#waiting.at(-1)!.add(write);
  }

  #sendSoon(): void {
    if (this.#isSendDue) return;
    this.#isSendDue = true;
    void this.#host.barrier().then(() => {
      this.#isSendDue = false;
      while (this.#maySend) void this.#send(this.#waiting.shift()!);
    });
  }

  get #maySend(): boolean {
    if (this.#waiting.length === 0) return false;
    // Only the last batch could still gather writes.
    const isNextFull = this.#waiting.length > 1;
    return this.#inFlight < (isNextFull ? maxInFlight : gatherInFlight);
  }

  async #send(batch: RecordBatch): Promise<void> {
    this.#inFlight++;
    await batch.commit();
    this.#inFlight--;
    if (this.#waiting.length > 0) this.#sendSoon();
  }
}
