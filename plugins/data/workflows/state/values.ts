/**
 * Converts users' values and errors to their stored form, and back. It also checks run ids, finds
 * the schemas of signals, and derives the idempotency keys of steps.
 *
 * A parameter `what` names the value in an error. It is a function, so that the text is built only
 * then.
 */
import { shorten } from "@mycnet/protocols/text";
import { Buffer } from "node:buffer";
import { hash } from "node:crypto";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  type AnySchema,
  CallError,
  didYouMean,
  encodingErrorCode,
  inputError,
  type OptionRule,
  parseValue,
  partsOf,
  sessionLimits,
  textOf,
  type WorkflowDefinition,
  workflowLimits,
} from "../../../../core/mod.ts";
import { statesShortage } from "../../../shared/node/memory_shortage.ts";
import type { RunRecord, StepRecord, StoredError } from "./records.ts";

const maxMessageLength = 1000;
const maxFields = 100;
const maxFieldBytes = 4096;
/** A run's id is the key of the calls about it. */
const maxIdBytes = sessionLimits.keyBytes;

/** The rule for the option with which a signal starts its run. */
export const startRule: OptionRule = {
  expected: "{ input }, with the input of the run",
  accepts: (it) => typeof it === "object" && it !== null && `${Object.keys(it)}` === "input",
};

/** @throws `invalid_argument`. */
export function checkRunId(id: string): void {
  if (typeof id !== "string" || id === "" || !id.isWellFormed()) {
    throw new CallError("invalid_argument", "a run's id must be a non-empty, well-formed string");
  }
  if (Buffer.byteLength(id) > maxIdBytes) {
    throw new CallError("invalid_argument", `a run's id may have at most ${maxIdBytes} bytes`);
  }
}

/** @throws `too_large`; `invalid_argument` for a value that the codec refuses. */
export function encodeValue(value: unknown, what: () => string): Uint8Array {
  let bytes: Uint8Array;
  try {
    bytes = encode(value, "value");
  } catch (error) {
    throw new CallError(encodingErrorCode(error), `${what()} cannot be stored: ${textOf(error)}`);
  }
  const limit = workflowLimits.valueBytes;
  if (bytes.length <= limit) return bytes;
  throw new CallError("too_large", `${what()} has ${bytes.length} bytes; the limit is ${limit}`, {
    remedy: "Keep large values elsewhere, and pass a reference to them.",
  });
}

/** Encodes what a schema makes of a value. So its defaults and transforms apply only once. */
export function encodeParsed(schema: AnySchema, value: unknown, what: () => string): Uint8Array {
  const parsed = parseValue(schema, value);
  if (parsed instanceof Promise) {
    parsed.catch(() => {});
    throw new CallError("invalid_argument", `the schema of ${what()} must be synchronous`);
  }
  if (parsed.issues !== undefined) throw inputError(parsed.issues, what());
  return encodeValue(parsed.value, what);
}

/** @throws `invalid_argument` if the workflow has no such signal. */
export function signalSchema({ name, workflow }: WorkflowDefinition, signal: string): AnySchema {
  const { signals = {}, version } = workflow;
  if (Object.hasOwn(signals, signal)) return signals[signal];
  const message = `version ${version} of "${name}" has no signal ${JSON.stringify(signal)}`;
  throw new CallError("invalid_argument", message + didYouMean(`${signal}`, Object.keys(signals)), {
    remedy: "Declare it under `signals` in defineWorkflow.",
  });
}

/** @throws `invalid_argument` if the workflow has no reply for a signal. */
export function replySchema({ name, workflow }: WorkflowDefinition, signal: string): AnySchema {
  const { replies = {}, version } = workflow;
  if (Object.hasOwn(replies, signal)) return replies[signal];
  const message = `version ${version} of "${name}" has no reply for the signal "${signal}"`;
  throw new CallError("invalid_argument", message, {
    remedy: "Declare it under `replies` in defineWorkflow.",
  });
}

/** Encodes a status or an event. @throws `invalid_argument`, `too_large`. */
export function encodePublished(
  { name, workflow }: WorkflowDefinition,
  field: "status" | "events",
  value: unknown,
): Uint8Array {
  const what = field === "status" ? "the status" : "the event";
  const schema = workflow[field];
  if (schema === undefined) {
    throw new CallError("invalid_argument", `"${name}" has no schema for ${what}`, {
      remedy: `Declare \`${field}\` in defineWorkflow.`,
    });
  }
  const bytes = encodeParsed(schema, value, () => what);
  const limit = workflowLimits.eventBytes;
  if (bytes.length <= limit) return bytes;
  throw new CallError("too_large", `${what} has ${bytes.length} bytes; the limit is ${limit}`);
}

/**
 * Returns the stored form of an error: its name, message, first causes, and small plain fields.
 * @param causes how many levels of `cause` to keep.
 */
export function storedError(error: unknown, causes = 2): StoredError {
  const { name, message, cause } = partsOf(error, "name", "message", "cause");
  const fields = plainFieldsOf(error);
  const cut = (text: string): string => shorten(text, maxMessageLength);
  return {
    name: typeof name === "string" ? cut(name) : "Error",
    message: cut(typeof message === "string" ? message : textOf(error)),
    fields: encode(fields),
    cause: cause === undefined || causes === 0 ? undefined : storedError(cause, causes - 1),
  };
}

/** Returns copies of an error's other fields that fit in `maxFieldBytes`, `code` first. */
function plainFieldsOf(error: unknown): Record<string, unknown> {
  const ownKeys = typeof error === "object" && error !== null ? Object.keys(error) : [];
  const fields: Record<string, unknown> = {};
  let room = maxFieldBytes;
  for (const key of new Set(["code", ...ownKeys.slice(0, maxFields)])) {
    try {
      const value = (error as typeof fields)[key];
      if (value === undefined || ["name", "message", "stack", "cause"].includes(key)) continue;
      // Drop the mark of a memory shortage. Work that rethrows the stored error would otherwise be
      // postponed for ever.
      if (key === "details" && statesShortage(error)) continue;
      const bytes = encode({ [key]: value });
      if (bytes.length > room) continue;
      Object.assign(fields, decode(bytes));
      room -= bytes.length;
    } catch {
      // The field is not plain data.
    }
  }
  return fields;
}

/** Returns a stored error as the body sees it, the first time and in each replay. */
export function restoredError({ name, message, fields, cause }: StoredError): Error {
  const error = new Error(message, cause && { cause: restoredError(cause) });
  return Object.assign(error, fields && decode(fields), { name });
}

/** Returns 128 bits of a hash, in hexadecimal. */
export function hashOf(...parts: unknown[]): string {
  return hash("sha256", JSON.stringify(parts)).slice(0, 32);
}

/** Returns a step's idempotency key. It is derived, so that a restored run has the same keys. */
export function idempotencyKeyOf(
  run: Pick<RunRecord, "seed">,
  step: Pick<StepRecord, "name" | "round">,
  isUndo = false,
): string {
  return hashOf(run.seed, step.name, step.round ?? 0, isUndo);
}
