/**
 * Selects the sessions of a bulk operation by conditions on an index.
 *
 * `pages` finds them with an index query. If a call changes one before it is written, `matches`
 * tests its new state against the same conditions, by deriving the index entries that it would
 * have.
 */
import { indexLimits, type SessionDefinition } from "../../../../core/mod.ts";
import { eachPage } from "../../../shared/shards/paging.ts";
import { partitionOf } from "../../../shared/shards/placement.ts";
import type { IndexFilter } from "../bulk/selection.ts";
import { sortable } from "../../shards/rows/row_order.ts";
import { declaredSpec, pageInputOf } from "./client.ts";
import { cursorOf, declaredEntries } from "./conditions.ts";
import { entriesOf } from "./entries.ts";
import { queryPage } from "./pages.ts";
import { type EntriesInput, indexHostsOf, termsOf } from "./requests.ts";
import { positionOf } from "./rows.ts";
import type { IndexSpec } from "./spec.ts";

/** Returns the filter for a program's conditions. @throws `invalid_argument`. */
export function declaredFilter(
  definition: SessionDefinition,
  index: string,
  conditions: object,
): IndexFilter {
  const spec = declaredSpec(definition, index);
  return filterOf(spec, declaredEntries(definition, spec, conditions));
}

/** Returns the filter for some entries. */
export function filterOf(spec: IndexSpec, entries: EntriesInput): IndexFilter {
  const terms = new Set(termsOf(entries));
  return {
    isOrdered: spec.orderBy !== undefined,
    pages(shards, prefix, start) {
      const partition = shards.isPartitioned ? partitionOf(prefix) : undefined;
      return eachPage(async (cursor) => {
        const options = { after: cursor || start || undefined, limit: indexLimits.pageItems };
        const input = pageInputOf({ ...entries, partition }, options);
        const { sessions, next } = await queryPage(indexHostsOf(shards), input, false);
        return {
          sessions: sessions.filter(([key]) => key.startsWith(prefix)),
          next: next && cursorOf(entries.signature, next),
        };
      });
    },
    matches(key, state) {
      const [after, before] = entries.range;
      const places = entriesOf(spec, state, spec.stateVersion);
      const position = sortable(positionOf(places, key));
      const isInRange = position > sortable(after) && position < sortable(before);
      return isInRange && places.terms.some((it) => terms.has(it));
    },
  };
}
