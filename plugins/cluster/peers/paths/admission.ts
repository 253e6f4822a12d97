/** The checks that a connection must pass before it may serve an existing link. */
import { samePrincipal } from "@mycnet/protocols/identity";
import type { Connection } from "../../../../core/mod.ts";

/** Returns why `next` is not authenticated exactly as `current` is, or undefined if it is. */
export function mismatch(current: Connection, next: Connection): string | undefined {
  const [was, is] = [current.authentication, next.authentication];
  if (is.kind === "rejected") return is.reason;
  if (next.encryption !== current.encryption || was.kind !== is.kind) {
    return "the connection has a different encryption level than the link";
  }
  if (was.kind !== "verified" || is.kind !== "verified") return undefined;
  return samePrincipal(was.principal, is.principal) && was.path?.[0]?.key === is.path?.[0]?.key
    ? next.distrust?.()
    : "the connection has a different peer key than the link";
}
