/** The methods of `Node` that host workflows, and start and list their runs. */
import {
  checkWorkflow,
  type HostSessionOptions,
  type RunClient,
  type RunCollection,
  type Serving,
  type WorkflowDefinition,
  type Workflows,
  workflows,
} from "../../mod.ts";
import { programRun, programRuns } from "../across_reloads.ts";
import { checkArgument } from "../arguments.ts";
import { currentPlugin, type MethodContext, requirePlugin } from "./context.ts";

/** Implements `node.host` for a workflow. */
export function hostWorkflow(
  context: MethodContext,
  definition: WorkflowDefinition,
  body: unknown,
  options: HostSessionOptions,
): Serving {
  requirePlugin(context, "node.host", workflows, "mycnet.workflows");
  const attach = (it: Workflows) => it.host(definition, body as never, options);
  const subject = `workflow "${definition.name}"`;
  return context.catalog.withReadiness(context, subject, workflows, attach);
}

/** Implements `node.workflow`. */
export function runClient<D extends WorkflowDefinition>(
  context: MethodContext,
  definition: D,
  id: string,
): RunClient<D> {
  checkWorkflow("node.workflow", definition);
  checkArgument(
    typeof id === "string" && id !== "",
    "workflow",
    "the second argument must be the run's id",
  );
  requirePlugin(context, "node.workflow", workflows, "mycnet.workflows");
  const of = (it: Workflows) => it.run<WorkflowDefinition>(definition, id);
  return programRun(currentPlugin(context, () => context.node.get(workflows)), id, of) as never;
}

/** Implements `node.workflows`. */
export function runCollection(
  context: MethodContext,
  definition: WorkflowDefinition,
): RunCollection {
  checkWorkflow("node.workflows", definition);
  requirePlugin(context, "node.workflows", workflows, "mycnet.workflows");
  return programRuns(currentPlugin(context, () => context.node.get(workflows).runs(definition)));
}
