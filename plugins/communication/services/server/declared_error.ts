/** Recognizes a declared error that a handler threw, or let pass from a nested call. */
import { codeOf, partsOf, textOf } from "../../../../core/mod.ts";
import { isRuntimeService } from "../runtime_services.ts";

/** A declared error, of any service. */
export interface DeclaredError {
  /** The service or session type that declares it. */
  readonly origin: string;
  readonly name: string;
  readonly message: string;
  readonly data: unknown;
}

/** The key in the message of a failed session call. */
const sessionKey = /^ of "(?:[^"\\]|\\.)*"/;

/**
 * Returns the declared error that a handler of `service` threw, if it is one. Errors of the
 * runtime's own services are never passed on.
 */
export function declaredErrorOf(service: string, error: unknown): DeclaredError | undefined {
  if (codeOf(error) !== "application") return undefined;
  const { service: origin, errorName: name, data } = partsOf(error, "service", "errorName", "data");
  if (typeof origin !== "string" || typeof name !== "string") return undefined;
  if (origin !== service && isRuntimeService(origin)) return undefined;
  return { origin, name, data, message: originalMessage(origin, error) ?? name };
}

/** Says how `service` can deliver an error that it does not declare, or whose data it refuses. */
export function howToDeclare(service: string, { origin, name }: DeclaredError): string {
  const schema = origin === service ? "<schema>" : `${origin}.errors.${name}`;
  return `To deliver it to callers, write errors: { ${name}: ${schema} } in the definition of ` +
    `${service}. Otherwise catch it in the handler.`;
}

/** The message without the route, key and node of the nested call, which callers must not learn. */
function originalMessage(origin: string, error: unknown): string | undefined {
  const { message, method, node } = partsOf(error, "message", "method", "node");
  const text = textOf(message);
  if (method === undefined) return text;
  const route = `${origin}/${textOf(method)}`;
  if (!text.startsWith(route)) return undefined;
  const rest = text.slice(route.length).replace(sessionKey, "");
  const place = node === undefined ? ": " : ` on ${textOf(node)}: `;
  return rest.startsWith(place) ? rest.slice(place.length) : undefined;
}
