/** Decides which of a workflow's methods the directory lists, and so gateways offer. */
import type { WorkflowDefinition } from "../../../../core/mod.ts";

/**
 * Returns the methods that some version needs. An existing `authorize` function may allow every
 * method that it does not know, so a method is not offered until a definition declares its use.
 */
export function gatewayMethods(versions: readonly WorkflowDefinition[]): string[] {
  const methods = new Set(["start", "signal", "result"]);
  for (const { workflow: { replies = {}, status, events } } of versions) {
    if (Object.keys(replies).length > 0) methods.add("request").add("reply");
    if (status !== undefined) methods.add("getStatus");
    if ((status ?? events) !== undefined) methods.add("subscribe");
  }
  return [...methods];
}
