/** A method as the server registers it. */
import type {
  MethodDefinition,
  MiddlewareCall,
  ServiceDefinition,
  SessionAdmission,
} from "../../../../core/mod.ts";
import type { CallCheck } from "../authorization/call_check.ts";
import { isRuntimeService } from "../runtime_services.ts";

/** A method that is served. */
export interface ServedMethod {
  readonly service: ServiceDefinition;
  readonly name: string;
  readonly definition: MethodDefinition;
  readonly streaming: boolean;
  readonly uploads: boolean;
  readonly kind: MiddlewareCall["kind"];
  /** True for a method of a session type, whose calls carry a `SessionCall`. */
  readonly isSession?: boolean;
  /** Without it, every session call that is ahead of its turn is refused. */
  readonly admission?: SessionAdmission | undefined;
  /** Checks a gateway's request, if the server has an `authorize` function. */
  readonly check?: CallCheck | undefined;
  /** True for a service's call with an idempotency key. */
  readonly isKeyed?: boolean;
  /**
   * Set for such a call. Returns true if that key is in use, so that a
   * call which `authorize` has refused may get the first answer. Its handler then never runs.
   */
  readonly allowRepeat?: (refusal: unknown) => Promise<boolean>;
  /**
   * True once it is known that a call may continue after its handler has returned
   * (core/kit/call_context.ts).
   */
  lasting: boolean;
  // deno-lint-ignore no-explicit-any -- the types of handlers were checked where they were passed to serve.
  readonly handler: (input: any, context: any) => unknown;
}

/**
 * Returns true if a drain need not wait for a stream. The runtime's own clients reopen theirs
 * elsewhere.
 */
export function isEndless(
  { definition, service }: Pick<ServedMethod, "definition" | "service">,
): boolean {
  return definition.stream !== undefined &&
    (definition.endless ?? isRuntimeService(service.name));
}
