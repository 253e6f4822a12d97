/** Learns which plugins a registration's handlers get, so that a reload holds only their work. */
import { contextVariable } from "./context_variable.ts";

const uses = contextVariable<Set<string>>();

/** Runs a handler, and adds the id of each capability that it gets to `capabilities`. */
export function recordUses<T>(capabilities: Set<string>, handler: () => T): T {
  return uses.run(capabilities, handler);
}

/** Notes that the running handler, if any, gets a capability. */
export function noteUse(capability: string): void {
  uses.getStore()?.add(capability);
}

/** True if the running code is a handler whose uses are recorded. */
export function isInHandler(): boolean {
  return uses.getStore() !== undefined;
}
