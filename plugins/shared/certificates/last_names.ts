/** Tells nodes with the same id apart by the certificates that were seen last. */
import type { CertifiedName, Removals } from "@mycnet/protocols/removals";
import { type Slot, slot } from "../../../core/mod.ts";

/** Returns the name in the last certificate that one source has seen for a node id. */
export type LastName = (id: string) => CertifiedName | undefined;

/** The sources, such as links and spores. Their certificates may no longer be valid. */
export const lastNames: Slot<LastName> = slot("mycnet.last-names");

/** Returns the name from each source that knows the id. */
export function lastNamesOf(sources: Iterable<LastName>, id: string): CertifiedName[] {
  return [...sources].flatMap((nameOf) => nameOf(id) ?? []);
}

/** True if a node with this id was removed, and no source knows of a later one. */
export function isRemovedId(removals: Removals, sources: Iterable<LastName>, id: string): boolean {
  return removals.count(id) > 0 && lastNamesOf(sources, id).every((it) => removals.isRemoved(it));
}
