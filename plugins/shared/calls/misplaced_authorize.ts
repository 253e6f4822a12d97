/** Refuses an `authorize` function in a place where it would never run. */
import { MycnetError, type ServiceDefinition } from "../../../core/mod.ts";

/** @throws `invalid_argument` if the handlers have an `authorize` that is no declared method. */
export function checkNoAuthorizeHandler(definition: ServiceDefinition, handlers: unknown): void {
  if (Object(handlers).authorize === undefined || "authorize" in definition.methods) return;
  const message = `${definition.name}: \`authorize\` is among the handlers, where it would not run`;
  const remedy = "Pass it in the next argument: (definition, handlers, { authorize }).";
  throw new MycnetError("invalid_argument", message, { remedy });
}
