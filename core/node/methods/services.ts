/** The methods of `Node` that serve and call services. */
import {
  type Client,
  type ClientOptions,
  type ErrorSchemas,
  isSessionType,
  isWorkflow,
  type Methods,
  type ServeOptions,
  type ServiceDefinition,
  type Services,
  services,
  type Serving,
  validateOptions,
  validateStrictly,
} from "../../mod.ts";
import { checkArgument } from "../arguments.ts";
import * as rules from "../option_rules.ts";
import { programClient } from "../program_client.ts";
import { type MethodContext, requirePlugin } from "./context.ts";

/** Implements `node.serve`. */
export function serveService<M extends Methods, E extends ErrorSchemas>(
  context: MethodContext,
  definition: ServiceDefinition<M, E>,
  handlers: object,
  options: ServeOptions,
): Serving {
  validateStrictly("node.serve", options, rules.serve);
  checkArgument(!isSessionType(definition), "serve", "this is a session type; use node.host");
  checkArgument(!isWorkflow(definition), "serve", "this is a workflow; use node.host");
  requirePlugin(context, "node.serve", services, "services");
  const attach = (it: Services) => it.serve(definition, handlers as never, options);
  return context.catalog.withReadiness(context, `service "${definition.name}"`, services, attach);
}

/** Implements `node.client`. */
export function serviceClient<M extends Methods, E extends ErrorSchemas>(
  context: MethodContext,
  definition: ServiceDefinition<M, E>,
  options: ClientOptions | undefined,
): Client<ServiceDefinition<M, E>> {
  validateOptions("node.client", options ?? undefined, rules.client);
  checkArgument(!isSessionType(definition), "client", "this is a session type; use node.session");
  checkArgument(!isWorkflow(definition), "client", "this is a workflow; use node.workflow");
  requirePlugin(context, "node.client", services, "services");
  return programClient(context.program, definition, options) as unknown as Client<
    ServiceDefinition<M, E>
  >;
}
