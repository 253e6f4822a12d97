/** The rule that decides which requests of a gateway's clients a server accepts. */
import type { SchemaOutput } from "../kernel/schema.ts";
import type { UntypedGatewayRequest } from "./gateway.ts";
import type { JobOptions, QueueDefinition } from "./queues.ts";
import type { Methods, ServiceDefinition } from "./services.ts";
import type { SessionDefinition, SubscribeInput } from "./sessions.ts";
import type { WorkflowDefinition } from "./workflow_definitions.ts";

/** Each of some methods, with its input. */
export type MethodRequest<M extends Methods> = {
  [K in keyof M & string]: { readonly method: K; readonly input: SchemaOutput<M[K]["input"]> };
}[keyof M & string];

/** The requests about a workflow's run. A signal's value is checked later, by the run's version. */
export type RunRequest<D extends WorkflowDefinition> =
  | { readonly method: "start"; readonly input: SchemaOutput<D["workflow"]["input"]> }
  | {
    readonly method: "signal" | "request";
    readonly input: { readonly name: string; readonly value?: unknown };
  }
  | { readonly method: "result" | "reply" | "getStatus" | "subscribe"; readonly input: unknown };

/** The requests about a job. A `watch` counts as `result`, which has the stored job's key and input. */
export type JobRequest<D extends QueueDefinition> =
  & { readonly key: string | undefined; readonly input: SchemaOutput<D["queue"]["input"]> }
  & (
    | { readonly method: "add"; readonly options: Pick<JobOptions, "id" | "delay" | "priority"> }
    | { readonly method: "result" }
  );

/** A request for a service, session type, workflow or queue. `method` narrows `input`. */
export type GatewayRequest<D> =
  & UntypedGatewayRequest
  & (D extends WorkflowDefinition ? { readonly key: string } & RunRequest<D>
    : D extends QueueDefinition ? JobRequest<D>
    : D extends SessionDefinition ?
        & { readonly key: string }
        & (
          | MethodRequest<D["methods"]>
          | { readonly method: "subscribe"; readonly input: SubscribeInput }
        )
    : D extends ServiceDefinition ? { readonly key: undefined } & MethodRequest<D["methods"]>
    : never);

/**
 * Decides whether a gateway's request may go ahead. Only `true` allows it. The calls that handlers
 * and this function make are not checked.
 */
export type Authorize<D> = (request: GatewayRequest<D>) => boolean | Promise<boolean>;

/** The option of `serve`, `host` and `work` that guards a definition from a gateway's clients. */
export interface AuthorizeOption<D> {
  /** Runs on this node before each request of a gateway. Without it, the gateway refuses them. */
  readonly authorize?: Authorize<D> | undefined;
}

/** Options with an {@linkcode AuthorizeOption} for a definition in place of the untyped one. */
export type WithAuthorize<Options, D> = Omit<Options, "authorize"> & AuthorizeOption<D>;
