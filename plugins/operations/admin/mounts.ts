/** The mount points of groups of routes, and the routes that can be reached through them. */
import type { AdminOperation, AdminRoutes } from "../../../core/mod.ts";
import { routerOf } from "../../shared/http/router.ts";

/** True for a valid mount point. Hono would read `:` and `*` as patterns. */
export function isMountable(path: string): boolean {
  return /^\/$|^(\/[\w.~-]+)+$/.test(path);
}

/** True if a path is a mount point or lies below it. */
export function isUnder(path: string, mountPoint: string): boolean {
  return mountPoint === "/" || path === mountPoint || path.startsWith(`${mountPoint}/`);
}

/** True if requests for a route can reach its group. */
export function isServed({ path }: AdminOperation, group: AdminRoutes): boolean {
  const words = path.split("/");
  return group.path === "/" ||
    group.path.split("/").every((word, i) => word === words[i] || words[i]?.startsWith(":"));
}

/** Returns the routes that a group serves, each with the scope that the endpoint enforces. */
export function servedOperations(group: AdminRoutes): AdminOperation[] {
  if (!isMountable(group.path)) return [];
  // Only an open group skips the token check.
  const scope = group.scope === "read" || routerOf(group) !== undefined ? "read" : "operate";
  return (group.operations ?? [])
    .filter((it) => isServed(it, group))
    .map((it) => it.scope === "open" && group.open !== true ? { ...it, scope } : it);
}
