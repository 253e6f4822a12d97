/** Describes a call to the policy, whose rules name methods as programs do. */
import type { ActionDetails } from "@mycnet/protocols/policy";
import { controlMethod } from "../../../../core/mod.ts";
import type { ServedMethod } from "./served_method.ts";

/** Any permission to call the type will do. */
const anyCall: ActionDetails = { method: null, key: null };

/**
 * The methods of a run behind a workflow's requests that have another name. Null: the request is
 * about several methods or runs, and its handler asks the policy about each.
 */
const workflowRequests: ReadonlyMap<string, string | null> = new Map([
  ["wait", "result"],
  ["reply", "request"],
  ["signalOrStart", null],
  ["stage", null],
  ["deliver", null],
  ["status", null],
]);

/** @param key a session's key, once the call is decoded. Until then, any allowed key will do. */
export function callDetails(
  { name, service, isSession }: Pick<ServedMethod, "name" | "service" | "isSession">,
  key: string | undefined,
): ActionDetails {
  if (!isSession) return { method: name };
  // It ends a transaction, whose calls were checked.
  if (name === controlMethod) return anyCall;
  const method = "workflowMethods" in service ? workflowRequests.get(name) : undefined;
  return method === null ? anyCall : { method: method ?? name, key: key ?? null };
}
