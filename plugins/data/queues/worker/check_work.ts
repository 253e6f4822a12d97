/** Checks the arguments of `node.work`, also on a client that has not loaded the worker's code. */
import {
  checkQueue,
  durationIn,
  integerIn,
  invalidOption,
  option,
  type OptionRules,
  type QueueDefinition,
  queueLimits,
  validateStrictly,
  type WorkOptions,
} from "../../../../core/mod.ts";

const rules: OptionRules<WorkOptions> = {
  concurrency: integerIn(1, queueLimits.workerConcurrency),
  silenceTimeout: durationIn("2s", "1d"),
  authorize: option.function,
};

/** @throws `invalid_argument`. */
export function checkWork(
  definition: QueueDefinition,
  handler: unknown,
  options: WorkOptions,
): void {
  checkQueue("work", definition);
  if (typeof handler !== "function") {
    throw invalidOption("work", "the handler must be a function");
  }
  validateStrictly("work", options, rules);
}
