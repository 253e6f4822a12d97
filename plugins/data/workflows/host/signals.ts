/** Stores the signals that callers send, and hands them the body's replies. */
import { decode } from "@mycnet/protocols/codec";
import {
  CallError,
  requestIdOf,
  type WorkflowDefinition,
  workflowLimits,
} from "../../../../core/mod.ts";
import { hasEnded, type RunRecord } from "../state/records.ts";
import { encodeParsed, hashOf, replySchema, signalSchema } from "../state/values.ts";
import { longPollMs, type ReplyAnswer, type SignalRequest } from "../requests/wire.ts";
import { claimsDigest, differentClaims } from "../../../shared/calls/gateway_client.ts";
import { type Call, definitionWith, existing, labelOf, type RunRef } from "./call.ts";
import { newRun, startRun } from "./starts.ts";
import { logDroppedFields } from "../../shared/dropped_fields.ts";

/** The number of a run's latest signals whose idempotency keys are remembered. */
const maxSignalKeys = 256;

/**
 * Stores a signal, and first the run if the request may start it.
 * @param answer returns the call's result. It gets the ticket with which a reply is fetched.
 */
export function sendSignal<T>(
  call: Call,
  request: SignalRequest,
  answer: (ticket: string) => T,
): T {
  const { runs, runs: { store }, context, id } = call;
  const { name, value, start, wantsReply } = request;
  const { idempotencyKey, client, sequence } = context.sessionCall;
  const isNew = start !== undefined && runs.find(id) === undefined;
  const run = isNew
    ? newRun(call, start, { requestId: requestIdOf(call.context) })
    : existing(call);
  const key = idempotencyKey && hashOf(name, idempotencyKey).slice(0, 16);
  // Only its sender can know it.
  const ticket = hashOf(id, run.startedAt, name, idempotencyKey ?? [client, sequence]);
  const claims = key && claimsDigest(context.metadata, context.ambient.depth);
  const first = key && run.signalKeys?.find((it) => it.startsWith(`${key}:`));
  if (first && first !== `${key}:${claims}`) throw differentClaims(labelOf(call));
  const isRepeat = (key && run.signalKeys?.includes(key)) ||
    (wantsReply && store.replies.get(ticket) !== undefined);
  if (isRepeat) return answer(ticket);
  checkOpen(call, run);
  const definition = definitionWith(call, run.version, wantsReply ? "replies" : "signals", name);
  const bytes = encodeSignal(call, definition, name, value);
  if (wantsReply) replySchema(definition, name);
  return store.atomically(() => {
    if (isNew) startRun(call, run);
    if (key) run.signalKeys = withKey(run.signalKeys ?? [], key, claims);
    if (wantsReply) store.replies.open(ticket, id);
    store.addSignal(run, name, bytes, wantsReply ? ticket : undefined);
    runs.notify(run);
    return answer(ticket);
  }, context);
}

/** Encodes a signal as its run's version reads it, and logs the fields that this drops. */
export function encodeSignal(
  { runs: { workflow }, id }: RunRef,
  definition: WorkflowDefinition,
  name: string,
  value: unknown,
): Uint8Array {
  const bytes = encodeParsed(signalSchema(definition, name), value, () => `the signal "${name}"`);
  const subject = `${workflow.name}/${name}`;
  const signal = { kind: "signal", subject, stored: value, parsed: decode(bytes) } as const;
  logDroppedFields(workflow.parts.log, signal, { workflow: workflow.name, id, signal: name });
  return bytes;
}

/**
 * Adds a key, and drops the oldest. Claims are entries of the form `<key>:<claims>`, which are stored
 * before all keys.
 */
export function withKey(
  entries: readonly string[],
  key: string,
  claims: string | undefined,
): string[] {
  const keys = [...entries.filter((it) => !it.includes(":")), key];
  const dropped = keys.splice(0, keys.length - maxSignalKeys);
  const allClaims = entries
    .filter((it) => it.includes(":"))
    .filter((it) => !dropped.some((old) => it.startsWith(`${old}:`)));
  if (claims !== undefined) allClaims.push(`${key}:${claims}`);
  return [...allClaims, ...keys];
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

/** Answers when a signal has its reply or will get none, or after a while. */
export async function awaitReply(call: Call, ticket: string): Promise<ReplyAnswer> {
  const { runs, held, context, id } = call;
  let answer = replyOf(call, ticket);
  if (answer.state !== "pending") return answer;
  const expired = new AbortController();
  using _held = held.hold(context, longPollMs, () => expired.abort());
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
  const isWaiting = run !== undefined && !hasEnded(run) &&
    (reply.receivedBy ?? run.number) === run.number;
  return { state: isWaiting ? "pending" : "unanswered" };
}
