/** Describes what a job's handler has thrown, within the limits of a job's record. */
import { shorten } from "@mycnet/protocols/text";
import { partsOf, textOf } from "../../../../core/mod.ts";
import type { FailureRecord } from "../state/jobs.ts";
import { failureLimits } from "../requests/wire.ts";

/** Returns the message of an error, those of its causes, and their stacks. */
export function describeThrown(error: unknown): Pick<FailureRecord, "reason" | "causes" | "stack"> {
  const causes = causesOf(error);
  const stacks = [error, ...causes].map((it) => partsOf(it, "stack").stack).filter((it) =>
    typeof it === "string"
  );
  const stackLength = Math.floor(failureLimits.stackLength / Math.max(1, stacks.length));
  const stack = stacks.map((it, at) => shortStack(at === 0 ? it : `Caused by: ${it}`, stackLength));
  return {
    reason: shorten(textOf(error), failureLimits.reasonLength),
    causes: causes.length === 0 ? undefined : causes.map(causeText),
    stack: stacks.length === 0 ? undefined : stack.join("\n"),
  };
}

/** Follows `cause`, and the `errors` of an `AggregateError`, the nearest first. */
function causesOf(error: unknown): unknown[] {
  const found = new Set([error]);
  for (const it of found) {
    const { cause, errors } = partsOf(it, "cause", "errors");
    const listed = Array.isArray(errors) ? errors.slice(0, failureLimits.causes) : [];
    for (const inner of [cause, ...listed]) {
      if (inner !== undefined && found.size <= failureLimits.causes) found.add(inner);
    }
  }
  return [...found].slice(1);
}

function causeText(cause: unknown): string {
  const { name } = partsOf(cause, "name");
  const prefix = typeof name === "string" && name !== "Error" ? `${name}: ` : "";
  return shorten(prefix + textOf(cause), failureLimits.causeLength);
}

/** Shortens the message first, so that a long one leaves room for the frames. */
function shortStack(stack: string, length: number): string {
  const framesAt = stack.search(/\n\s+at /);
  if (framesAt < 0) return shorten(stack, length - 1);
  const message = shorten(stack.slice(0, framesAt), failureLimits.causeLength);
  return shorten(message + stack.slice(framesAt), length - 1);
}
