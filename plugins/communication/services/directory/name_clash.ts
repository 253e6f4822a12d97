/**
 * Finds a name that nodes use for different kinds of things. That is reported and not refused,
 * because two nodes may start before either has the other's record.
 */
import type { ServiceDescription } from "../../../../core/mod.ts";
import type { Offers, ServiceKind } from "./offers.ts";

export function serviceKindOf({ session, workflow }: ServiceDescription): ServiceKind {
  if (workflow) return "workflow";
  return session ? "session type" : "service";
}

/** Describes the first of this node's names that a live node has given to another kind. */
export function nameClash(
  own: Iterable<ServiceDescription>,
  offers: Offers,
  isGone: (node: string) => boolean,
): string | undefined {
  for (const description of own) {
    const { name } = description;
    const kind = serviceKindOf(description);
    const other = offers.serving(name).find((it) => it.kind !== kind && !isGone(it.node));
    if (other === undefined) continue;
    return `"${name}" is a ${kind} here, but a ${other.kind} on "${other.node}", ` +
      "so its calls may fail; rename one of them";
  }
  return undefined;
}
