/** Recovery's calls to one participant, which may be slow or never respond. */
import {
  backoffMs,
  type DecidingParticipant,
  type Host,
  inCleanContext,
  MycnetError,
  orAborted,
  raceTimeout,
  type RecoverableParticipant,
} from "../../../core/mod.ts";

/** How long recovery waits for one call, in ms. */
const timeoutMs = 2000;
/** The pause after a timeout, so that calls do not pile up in a participant that hangs. */
const pauses = { initial: 2000, cap: 30_000, least: 0.5 };
/** The number of delayed responses that are kept. */
const maxLate = 256;

/** Calls a participant with a timeout. After one, calls fail at once for a growing pause. */
export class ParticipantCalls {
  readonly participant: RecoverableParticipant;
  readonly #host: Host;
  readonly #signal: AbortSignal;
  /** A late response answers the next such call, so that a slow participant makes progress too. */
  readonly #late = new Map<string, Promise<unknown>>();
  #pausedUntil = -Infinity;
  #timeouts = 0;

  constructor(participant: RecoverableParticipant, host: Host, signal: AbortSignal) {
    this.participant = participant;
    this.#host = host;
    this.#signal = signal;
  }

  listPrepared(): Promise<readonly string[]> {
    return this.#call("list", () => this.participant.listPrepared());
  }

  finish(verb: "commit" | "abort", xid: string): Promise<void> {
    return this.#call(`${verb} ${xid}`, () => this.participant[verb](xid));
  }

  hasCommitted(xid: string, receipt: string | undefined): Promise<boolean | undefined> {
    return this.#call(`status ${xid}`, () => this.participant.hasCommitted?.(xid, receipt));
  }

  decisionOf(xid: string, aborts: boolean): ReturnType<DecidingParticipant["decisionOf"]> {
    const participant: Partial<DecidingParticipant> = this.participant;
    return this.#call(`decision ${xid}`, () => participant.decisionOf?.(xid, aborts));
  }

  hasReplaced(lineage: string): boolean {
    const participant: Partial<DecidingParticipant> = this.participant;
    return participant.hasReplaced?.(lineage) ?? false;
  }

  async #call<T>(key: string, call: () => T): Promise<Awaited<T>> {
    const late = this.#late.get(key);
    if (this.#late.delete(key)) return await late as Awaited<T>;
    if (this.#host.now() < this.#pausedUntil) throw this.#timeout();
    const result = (async () => await inCleanContext(call))();
    return await raceTimeout(this.#host, timeoutMs, orAborted(result, this.#signal), () => {
      const keep = () => this.#keep(key, result);
      result.then(keep, keep);
      this.#pause();
      throw this.#timeout();
    });
  }

  #pause(): void {
    const now = this.#host.now();
    if (now < this.#pausedUntil) return;
    if (now > this.#pausedUntil + pauses.cap) this.#timeouts = 0;
    this.#pausedUntil = now + backoffMs(pauses, this.#timeouts++, this.#host.random());
  }

  #keep(key: string, result: Promise<unknown>): void {
    this.#pausedUntil = -Infinity;
    this.#late.set(key, result);
    if (this.#late.size > maxLate) this.#late.delete(this.#late.keys().next().value!);
  }

  #timeout(): MycnetError {
    const message = `"${this.participant.name}" did not respond in ${timeoutMs} ms`;
    return new MycnetError("timeout", message);
  }
}
