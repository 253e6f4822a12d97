/**
 * Stores the signals that callers send to a run, and returns the workflow's replies to them.
 *
 * A sender that wants a reply gets a _ticket_, an id with which it then polls for that reply.
 */
import { decode } from "@mycnet/protocols/codec";
import {
  CallError,
  requestIdOf,
  type WorkflowDefinition,
  workflowLimits,
} from "../../../../core/mod.ts";
import { hasEnded, type RunRecord } from "../state/records.ts";
import {
  acceptedValue,
  signalReader,
  type StoredValue,
  unparsedValue,
} from "../state/sent_values.ts";
import { hashOf, replySchema } from "../state/values.ts";
import { fieldsOfCall } from "../requests/sent_fields.ts";
import { longPollMs, type ReplyAnswer, type SignalRequest } from "../requests/wire.ts";
import {
  type Call,
  definitionWithSignal,
  hostedVersions,
  labelOf,
  mustStoreCallUnparsed,
  requireRun,
  type RunRef,
} from "./call.ts";
import { addSignalKey, hasSignalKey, signalKeyOf } from "./signal_keys.ts";
import { newRun, startRun } from "./starts.ts";

/**
 * Stores a signal, and first the run if the request may start it.
 * @param answer returns the call's result. It gets the ticket with which a reply is fetched.
 */
export function sendSignal<T>(
  call: Call,
  request: SignalRequest,
  answer: (ticket: string) => T,
): T {
  const { runs, context, id } = call;
  const { store } = runs;
  const { name, value, start, wantsReply } = request;
  const { idempotencyKey, client, sequence } = context.sessionCall;
  const isNew = start !== undefined && runs.find(id) === undefined;
  const run = isNew ? newRun(call, start, { requestId: requestIdOf(context) }) : requireRun(call);

  // A retry gets the same ticket, which only the signal's sender can know.
  const ticket = hashOf(id, run.startedAt, name, idempotencyKey ?? [client, sequence]);
  // A repeated signal is recognized by its idempotency key, or by its open reply.
  const key = signalKeyOf(call, name, value);
  if (key !== undefined && hasSignalKey(call, run, key)) return answer(ticket);
  if (wantsReply && store.replies.get(ticket) !== undefined) return answer(ticket);

  checkOpen(call, run);
  const stored = acceptedSignal(call, run, request);

  return store.atomically(() => {
    if (isNew) startRun(call, run);
    if (key !== undefined) addSignalKey(call, run, key);
    if (wantsReply) store.replies.open(ticket, id);
    store.addSignal(run, name, stored, { ticket: wantsReply ? ticket : undefined });
    runs.notify(run);
    return answer(ticket);
  }, context);
}

/** Returns the stored form of a signal. @throws if the run's version refuses it. */
function acceptedSignal(call: Call, run: RunRecord, request: SignalRequest): StoredValue {
  const { name, value, wantsReply } = request;
  const fields = fieldsOfCall(call.context, "signal");
  if (mustStoreCallUnparsed(call, run.version)) {
    return unparsedValue(`the signal "${name}"`, value, fields);
  }
  const definition = definitionWithSignal(
    call,
    run.version,
    wantsReply ? "replies" : "signals",
    name,
  );
  const reader = signalReader(definition, name);
  const schemas = hostedVersions(call).flatMap((it) => it.signals?.[name] ?? []);
  const stored = acceptedValue(reader, value, fields, schemas);
  if (wantsReply) checkHasReply(definition, name);
  return stored;
}

/** @throws if the workflow declares no reply to a signal. */
function checkHasReply(definition: WorkflowDefinition, name: string): void {
  replySchema(definition, name);
}

/** @throws `conflict` if a run has ended; `overloaded` if it has too many signals to receive. */
export function checkOpen(
  ref: RunRef,
  run: RunRecord,
  limit: number = workflowLimits.signals,
): void {
  if (hasEnded(run)) {
    throw new CallError("conflict", `${labelOf(ref)} has ended`, {
      remedy: "The signal was not stored.",
    });
  }
  if ((run.inbox?.length ?? 0) < limit) return;
  const message = `${labelOf(ref)} already has ${run.inbox!.length} signals to receive`;
  throw new CallError("overloaded", message, { remedy: "Send it again later." });
}

/** Answers when a signal has its reply or will get none, or after `longPollMs`. */
export async function awaitReply(call: Call, ticket: string): Promise<ReplyAnswer> {
  const { runs, longPolls, context, id } = call;
  let answer = replyOf(call, ticket);
  if (answer.state !== "pending") return answer;
  const expired = new AbortController();
  using _hold = longPolls.hold(context, longPollMs, () => expired.abort());
  while (answer.state === "pending" && !expired.signal.aborted) {
    await runs.changes.next(id, expired.signal);
    runs.shard.signal.throwIfAborted();
    answer = replyOf(call, ticket);
  }
  return answer;
}

function replyOf(ref: RunRef, ticket: string): ReplyAnswer {
  const reply = ref.runs.store.replies.get(ticket);
  if (reply?.id !== ref.id) {
    throw new CallError("not_found", `${labelOf(ref)} has no reply for that signal`, {
      remedy:
        "A reply is kept for a day after its request. Do not reuse a signal's idempotency key.",
    });
  }
  if (reply.refusal !== undefined) return { state: "refused", reason: reply.refusal };
  if (reply.value !== undefined) return { state: "replied", value: decode(reply.value) };
  const run = ref.runs.find(ref.id);
  if (run === undefined || hasEnded(run)) return { state: "unanswered" };
  // A later run under the same id cannot answer what an earlier one has received.
  const isForEarlierRun = reply.receivedBy !== undefined && reply.receivedBy !== run.number;
  return { state: isForEarlierRun ? "unanswered" : "pending" };
}
