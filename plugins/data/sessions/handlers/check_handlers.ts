/** Checks the handlers of `node.host`, also on a client that has not loaded the code for hosting. */
import {
  isTable,
  MycnetError,
  type SessionDefinition,
  stateVersionOf,
} from "../../../../core/mod.ts";

/** @throws `invalid_argument` if a handler is missing. */
export function checkHandlers(definition: SessionDefinition, handlers: unknown): void {
  const { stateVersion = 1 } = definition.session;
  const methods = Object.entries(definition.methods)
    .filter(([name, method]) => name !== "subscribe" && stateVersionOf(method) === undefined)
    .map(([name]) => name);
  const create = isTable(definition) ? [] : ["create"];
  const migrate = stateVersion > 1 ? ["migrate"] : [];
  for (const name of [...create, ...migrate, ...methods]) {
    if (typeof Object(handlers)[name] === "function") continue;
    const message = `${definition.name}: the handler "${name}" is missing`;
    const remedy = name === "migrate"
      ? `Add migrate(state, version), which converts older states to stateVersion ${stateVersion}.`
      : "";
    throw new MycnetError("invalid_argument", message, { remedy });
  }
}
