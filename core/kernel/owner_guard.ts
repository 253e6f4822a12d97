/** How a resource protects the plugin that owns it from a reload. It is not public. */
import type { ReloadGuard } from "./reload_guard.ts";

/**
 * The key under which a resource, such as a served service, has a guard for the plugin that owns it.
 * It is registered, because that plugin may have loaded another copy of the runtime.
 */
export const ownerGuard: unique symbol = Symbol.for("mycnet.ownerGuard");

/** Returns the guard that a resource brings to its owner, if any. */
export function guardOf(resource: object): ReloadGuard | undefined {
  return (resource as { readonly [ownerGuard]?: ReloadGuard })[ownerGuard];
}
