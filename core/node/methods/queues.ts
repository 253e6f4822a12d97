/** The methods of `Node` that add and run jobs. */
import {
  checkQueue,
  type JobHandler,
  type JobInput,
  type JobResult,
  type QueueClient,
  type QueueDefinition,
  type Queues,
  queues,
  type Serving,
  type WorkOptions,
} from "../../mod.ts";
import { programQueue } from "../across_reloads.ts";
import { currentPlugin, type MethodContext, requirePlugin } from "./context.ts";

/** Implements `node.queue`. */
export function queueClient<D extends QueueDefinition>(
  context: MethodContext,
  definition: D,
): QueueClient<JobInput<D>, JobResult<D>> {
  checkQueue("node.queue", definition);
  requirePlugin(context, "node.queue", queues, "mycnet.queues");
  return programQueue(currentPlugin(context, () => context.node.get(queues).queue(definition)));
}

/** Implements `node.work`. */
export function startWorker<D extends QueueDefinition>(
  context: MethodContext,
  definition: D,
  handler: NoInfer<JobHandler<D>>,
  options: WorkOptions | undefined,
): Serving {
  checkQueue("node.work", definition);
  requirePlugin(context, "node.work", queues, "mycnet.queues");
  const attach = (it: Queues) => it.work(definition, handler, options);
  return context.catalog.withReadiness(
    context,
    `the worker of "${definition.name}"`,
    queues,
    attach,
  );
}
