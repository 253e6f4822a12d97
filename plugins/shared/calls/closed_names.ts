/**
 * Decides what a public gateway needs an `authorize` function for. A name that it publishes is
 * closed while it needs one that no server has.
 */
import { CallError, type ServiceDescription } from "../../../core/mod.ts";
import { undecided } from "./recheck.ts";

/** The part of a gateway's configuration that says what is open. */
export interface Publication {
  readonly services: readonly string[];
  readonly anonymous: readonly string[];
  readonly requireAuthorize?: boolean | undefined;
}

/** How to open a closed name. */
export const authorizeRemedy =
  "Pass `authorize` to node.serve or node.host: a rule, or `() => true` if every client may use " +
  "all of it.";

/**
 * True if a list of `service` and `service/method` includes the method or, without `method`, any
 * method of the service.
 */
export function covers(list: readonly string[], service: string, method?: string): boolean {
  if (list.includes(service)) return true;
  if (method !== undefined) return list.includes(`${service}/${method}`);
  return list.some((it) => it.startsWith(`${service}/`));
}

/** True if only a server with an `authorize` function may answer a request for the method. */
export function requiresAuthorize(
  { anonymous, requireAuthorize = true }: Publication,
  service: ServiceDescription,
  method: string,
): boolean {
  // A table has no handlers that could keep a client from overwriting any record.
  if (!requireAuthorize) return service.methods.some((it) => it.stateVersion !== undefined);
  return service.session === true || !covers(anonymous, service.name, method);
}

/** True if the gateway publishes a method that a server with this description may not answer. */
export function isClosed(publication: Publication, service: ServiceDescription): boolean {
  if (service.authorizes) return false;
  return service.methods.some(({ name }) =>
    covers(publication.services, service.name, name) &&
    requiresAuthorize(publication, service, name)
  );
}

/** Returns the refusal of a request for a closed name. A deploy may yet bring the function. */
export function closedNameError(name: string): CallError {
  return new CallError("unavailable", `no server of ${name} has an \`authorize\` function`, {
    remedy: authorizeRemedy,
    details: undecided,
  });
}
