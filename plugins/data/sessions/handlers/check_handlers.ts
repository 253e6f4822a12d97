/** Checks the handlers of `node.host`, also on a client that has not loaded the code for hosting. */
import { MycnetError, type SessionDefinition } from "../../../../core/mod.ts";

/** @throws `invalid_argument` if a handler is missing. */
export function checkHandlers(definition: SessionDefinition, handlers: unknown): void {
  const { stateVersion = 1 } = definition.session;
  const methods = Object.keys(definition.methods).filter((name) => name !== "subscribe");
  const migrate = stateVersion > 1 ? ["migrate"] : [];
  for (const name of ["create", ...migrate, ...methods]) {
    if (typeof Object(handlers)[name] === "function") continue;
    const message = `${definition.name}: the handler "${name}" is missing`;
    const remedy = name === "migrate"
      ? `Add migrate(state, version), which converts older states to stateVersion ${stateVersion}.`
      : "";
    throw new MycnetError("invalid_argument", message, { remedy });
  }
}
