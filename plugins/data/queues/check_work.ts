/** Checks the arguments of `node.work`, also on a client that has not loaded the worker's code. */
import {
  type QueueDefinition,
  queueLimits,
  type WorkOptions,
} from "../../../core/contracts/queues.ts";
import { checkQueue, durationIn, integerIn } from "../../../core/kit/define_queue.ts";
import {
  invalidOption,
  option,
  type OptionRules,
  validateStrictly,
} from "../../../core/kit/options.ts";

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
