/** Describes a call to the policy, whose rules name methods as programs do. */
import { type ActionDetails, callDetailsOf } from "@mycnet/protocols/policy";
import { changesMethod, controlMethod, isTable } from "../../../../core/mod.ts";
import type { ServedMethod } from "./served_method.ts";

/** Any permission to call the type will do. */
const anyCall: ActionDetails = { method: null, key: null };

/** The methods of a run behind a workflow's requests that have another name. */
const workflowRequests: ReadonlyMap<string, string> = new Map([
  ["wait", "result"],
  ["reply", "request"],
  ["startChild", "start"],
]);

/** A workflow's requests about several methods or runs. Their handlers ask the policy about each. */
const compoundRequests: readonly string[] = ["signalOrStart", "stage", "deliver", "status", "bulk"];

/** True for a child's report to its parent, which has asked for it. It needs no grant. */
export function isAnswer({ name, service }: Pick<ServedMethod, "name" | "service">): boolean {
  return name === "childEnded" && "workflowMethods" in service;
}

/** @param key a session's key, once the call is decoded. Until then, any allowed key will do. */
export function callDetails(
  { name, service, isSession }: Pick<ServedMethod, "name" | "service" | "isSession">,
  key: string | undefined,
): ActionDetails {
  if (!isSession) return { method: name };
  // It ends a transaction, whose calls were checked.
  if (name === controlMethod) return anyCall;
  if (!("workflowMethods" in service)) {
    const kind = isTable(service) ? "table" : "session";
    const method = name === changesMethod ? "get" : name;
    return callDetailsOf({ kind, method, key: key ?? null });
  }
  if (compoundRequests.includes(name)) return anyCall;
  const method = workflowRequests.get(name) ?? name;
  // The key of a listing only selects its shard.
  return callDetailsOf({
    kind: "workflow",
    method,
    key: name === "list" ? undefined : key ?? null,
  });
}
