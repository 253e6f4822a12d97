/**
 * Tail loss probes (RFC 8985, section 7).
 *
 * QUIC notices a lost packet at once if a later one is acknowledged. If the last packet of a burst
 * is lost, it waits for its probe timeout, which includes 25 ms for delayed acknowledgements that
 * Deno does not let us shorten. A datagram shortly after the last write is that later packet.
 */
import type { Host, Timer } from "../../../core/mod.ts";

/** The pause before each probe, in ms. Later probes cover the loss of an earlier one. */
export const probeDelaysMs: readonly number[] = [2, 4, 8];

/** Sends probes after a write that nothing has followed. A busy connection sends none. */
export class TailLossProbes implements Disposable {
  readonly #host: Pick<Host, "after">;
  readonly #send: () => void;
  #timer: Timer | undefined;
  /** The number of probes since the last write. */
  #sent = 0;
  #hasWritten = false;
  #isAnswered = false;

  constructor(host: Pick<Host, "after">, send: () => void) {
    this.#host = host;
    this.#send = send;
  }

  /** Notes that data was written. */
  wrote(): void {
    this.#isAnswered = false;
    if (this.#timer !== undefined && this.#sent === 0) this.#hasWritten = true;
    else this.#wait(0);
  }

  /** Notes that data was read. It is most likely the answer to the last write. */
  read(): void {
    this.#isAnswered = true;
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
    this.#timer = undefined;
  }

  #wait(sent: number): void {
    this[Symbol.dispose]();
    this.#sent = sent;
    this.#hasWritten = false;
    const delayMs = probeDelaysMs[sent];
    if (delayMs !== undefined) this.#timer = this.#host.after(delayMs, () => this.#expired());
  }

  #expired(): void {
    this.#timer = undefined;
    if (this.#isAnswered) return;
    if (this.#hasWritten) return this.#wait(0);
    this.#send();
    this.#wait(this.#sent + 1);
  }
}
