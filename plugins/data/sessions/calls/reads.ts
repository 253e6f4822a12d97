/**
 * Runs read-only methods on a shard's committed state, without the key's lock.
 *
 * A change is answered only after it has been applied to that state, with one exception: a
 * transaction can be answered, or seen on another shard, while it is only prepared here. So a read
 * waits for a prepared transaction that changes its key.
 */
import { recordRow, viewRecord } from "@mycnet/protocols/sessions";
import { CallError, type SessionCallContext, watchKey } from "../../../../core/mod.ts";
import type { ShardParticipant } from "../../shards/transactions/shard_participant.ts";
import type { SessionMethod } from "../handlers/session_type.ts";
import type { Term } from "../../shards/term/term.ts";
import type { Calls } from "./calls.ts";

/** The read-only calls of one shard, on its primary. */
export class Reads {
  readonly #term: Term;
  readonly #calls: Calls;
  readonly #participant: ShardParticipant;

  constructor(term: Term, calls: Calls, participant: ShardParticipant) {
    this.#term = term;
    this.#calls = calls;
    this.#participant = participant;
  }

  /** Runs a call, and answers once the backups have confirmed that this node is the primary. */
  async call(method: SessionMethod, input: unknown, context: SessionCallContext): Promise<unknown> {
    const term = this.#term;
    const { key, permit } = context.sessionCall;
    const loading = term.copy.prefetch(recordRow(key));
    if (loading !== undefined) await loading;
    const undecided = this.#participant.outcomes.of(key);
    if (undecided !== undefined) {
      await term.beforeDeadline(undecided, context.deadline(), (waitMs) => {
        const message = `the read waited ${waitMs} ms for the outcome of a prepared transaction`;
        const remedy = "Check `mycnet transactions` for transactions in doubt.";
        return new CallError("deadline_exceeded", message, { remedy });
      });
    }
    if (!term.isOpen) throw term.notOwner(false);
    let result: unknown;
    try {
      const stored = term.copy.get(recordRow(key));
      let record = stored && viewRecord(stored);
      // A gateway may have authorized the call for another state than this one (key_lock.ts).
      if (permit?.covers(record?.state) === false) {
        record = await this.#calls.permittedRecord(context);
      }
      if (this.#calls.expiry.isOver(record)) record = undefined;
      const invocation = this.#calls.invocationOf(method, input, context, record);
      result = (await this.#calls.run(invocation, context)).result;
    } catch (error) {
      // An error may also come from a stale state, so it needs the confirmation too.
      await term.confirmRead();
      throw error;
    }
    // A read that has deferred the session's expiry waits for that commit, which confirms it too.
    const hasWritten = !(watchKey in context.metadata) && this.#calls.touch(key);
    await (hasWritten ? term.untilCommitted() : term.confirmRead());
    return result;
  }
}
