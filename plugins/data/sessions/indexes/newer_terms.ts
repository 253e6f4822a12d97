/**
 * Finds the unique values, called terms, that newer code will see in a state that older code
 * stores.
 *
 * During a deploy, `migrate` may turn two different values into the same one, as by lowercasing. So
 * an older host has each new state converted for the newest projection (projections.ts), and claims
 * the resulting term too.
 */
import type { ShardIndex } from "./catalog.ts";
import { isExclusive } from "./entries.ts";
import { placesIn } from "./projected_entries.ts";
import { newestProjection, type Projection } from "./projections.ts";
import type { Projector } from "./projector.ts";
import type { ShardIndexes, StoredState } from "./shard_indexes.ts";
import type { WantedTerm } from "./unique_terms.ts";

/** A term with the projection that has it. */
export interface NewerTerm extends WantedTerm {
  readonly index: ShardIndex;
  readonly projection: Projection;
}

/**
 * Returns the terms that a change gains in newer projections, if a host with their code answers.
 */
export async function newerTerms(
  indexes: ShardIndexes,
  projector: Projector,
  { key, before, after }: { key: string; before: StoredState | undefined; after: StoredState },
): Promise<NewerTerm[]> {
  const entries = indexes.derive(before);
  const found = indexes.catalog.active.map(async (index, at): Promise<NewerTerm[]> => {
    const projection = newestProjection(index);
    if (projection === undefined || !index.hasAllClaims) return [];
    if ((projection.unchangedSince ?? projection.stateVersion) <= after.stateVersion) return [];
    const stored = entries[at];
    const conversions = indexes.conversionsOf(index, key, stored);
    const [previous] = placesIn({ stored, conversions }, projection.id).terms;
    const converted = await projector.preview(index, projection, { key, ...after });
    const term = converted?.terms[0];
    const isGained = term !== undefined && term !== previous && isExclusive(term);
    return isGained ? [{ spec: index.spec, term, index, projection }] : [];
  });
  return (await Promise.all(found)).flat();
}
