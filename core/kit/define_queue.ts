/** Queue definitions. */
import { type QueueDefinition, queueLimits, type QueueParts } from "../contracts/queues.ts";
import type { AnySchema } from "../contracts/services.ts";
import { durationMs } from "../kernel/config.ts";
import { checkRetiredFields, checkSchema, serviceName } from "./define_service.ts";
import {
  invalidOption,
  option,
  type OptionRule,
  type OptionRules,
  validateStrictly,
} from "./options.ts";

type AnyParts = QueueDefinition["queue"];

/** Returns the rule for an integer in a range. */
export function integerIn(least: number, most: number): OptionRule {
  return {
    expected: `an integer from ${least} to ${most}`,
    accepts: (it) => Number.isInteger(it) && Number(it) >= least && Number(it) <= most,
  };
}

/** Returns the rule for a duration in a range. */
export function durationIn(least: string, most: string): OptionRule {
  const msOf = (it: unknown) => option.duration.accepts(it) ? durationMs(it as string)! : NaN;
  return {
    expected: `a duration from "${least}" to "${most}"`,
    accepts: (it) => msOf(it) >= msOf(least) && msOf(it) <= msOf(most),
  };
}

const limitRules = { concurrency: integerIn(1, queueLimits.running), rate: option.object };
const anyDuration = durationIn("0s", "36500d");
/** The rule for a delay or a date. */
export const jobDelay: OptionRule = {
  expected: 'a duration such as "1h", a number of milliseconds or a valid Date',
  accepts: (it) =>
    typeof it === "string"
      ? anyDuration.accepts(it)
      : Number.isFinite(it instanceof Date ? +it : it),
};
const keepRules = { count: integerIn(0, 1e9), age: anyDuration };
const partRules: OptionRules<AnyParts> = {
  ...limitRules,
  version: option.count,
  input: option.delegated,
  output: option.delegated,
  retiredFields: option.delegated,
  attempts: option.count,
  backoff: anyDuration,
  timeout: durationIn("1ms", "24d"),
  perKey: option.object,
  deduplicateFor: anyDuration,
  keep: option.object,
  keepFailed: option.object,
  maxWaiting: option.count,
};

/**
 * Defines a job queue: its name, the schemas of its jobs, and its retries and limits.
 *
 * @example
 * ```ts
 * import { defineQueue } from "@mycnet/runtime";
 * import { z } from "zod";
 *
 * const emails = defineQueue("emails", { version: 1, input: z.object({ to: z.email() }) });
 * ```
 * @throws {MycnetError} `invalid_argument`, naming the field and what it should be.
 */
export function defineQueue<I extends AnySchema, O extends AnySchema | undefined = undefined>(
  name: string,
  parts: QueueParts<I, O>,
): QueueDefinition<I, O> {
  if (typeof name !== "string" || !serviceName.test(name)) {
    const rule = "a letter and up to 62 more letters, digits or . _ -";
    throw invalidOption("defineQueue", `the name ${JSON.stringify(name)} must be ${rule}`);
  }
  validateStrictly<AnyParts>("defineQueue", parts, partRules);
  if (parts?.version === undefined) throw invalidOption("defineQueue", "version is required");
  const { input, output, rate, perKey = {}, keep = {}, keepFailed = {} } = parts;
  checkSchema(`${name}: input`, input);
  if (output !== undefined) checkSchema(`${name}: output`, output);
  checkRetiredFields(name, parts.retiredFields ?? []);
  validateStrictly("defineQueue: perKey", perKey, limitRules);
  validateStrictly("defineQueue: keep", keep, keepRules);
  validateStrictly("defineQueue: keepFailed", keepFailed, keepRules);
  for (const it of [rate, perKey.rate].filter((it) => it !== undefined)) {
    validateStrictly("defineQueue: rate", it, {
      limit: option.count,
      per: durationIn("1ms", "366d"),
    });
    if (!it.limit || !it.per) throw invalidOption("defineQueue", "rate needs limit and per");
  }
  return Object.freeze({ name, queue: Object.freeze({ ...parts }) });
}

/** @throws `invalid_argument` unless the value comes from `defineQueue`. */
export function checkQueue(method: string, definition: QueueDefinition): void {
  if (definition?.queue?.input !== undefined) return;
  throw invalidOption(method, "expected a definition from defineQueue");
}

/** Thrown by a job's handler, it fails the job without further attempts. */
export class NonRetryableError extends Error {
  /** Marks the error, also in subclasses and across copies of the runtime. */
  readonly nonRetryable = true;
}
