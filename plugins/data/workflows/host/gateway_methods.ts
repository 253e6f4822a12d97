/** Decides which of a workflow's methods the directory lists, and so gateways offer. */
import type { WorkflowDefinition } from "../../../../core/mod.ts";

/**
 * Returns the methods that some version has a use for. Programs publish whole workflows and guard
 * them by method name, so a method must not appear until a definition asks for it.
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
