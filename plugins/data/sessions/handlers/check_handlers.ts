/**
 * Checks the handlers of `node.host`, also on a client that has not loaded the code for hosting.
 */
import {
  isTable,
  MycnetError,
  type SessionDefinition,
  stateVersionOf,
} from "../../../../core/mod.ts";
import { checkNoAuthorizeHandler } from "../../../shared/calls/misplaced_authorize.ts";

/** @throws `invalid_argument` if a handler is missing, or would never run. */
export function checkHandlers(definition: SessionDefinition, handlers: unknown): void {
  checkNoAuthorizeHandler(definition, handlers);
  checkNoStandardHandler(definition, handlers);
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

/**
 * Refuses a handler for a method that tables have built in. It may be left over from a session
 * type, and enforce a rule that would silently stop applying.
 */
function checkNoStandardHandler(definition: SessionDefinition, handlers: unknown): void {
  for (const [name, method] of Object.entries(definition.methods)) {
    if (stateVersionOf(method) === undefined || Object(handlers)[name] === undefined) continue;
    const message = `${definition.name}: the handler "${name}" would never run, because every ` +
      "table has that method built in";
    const remedy = "Remove the handler, or declare it in methods under another name.";
    throw new MycnetError("invalid_argument", message, { remedy });
  }
}
