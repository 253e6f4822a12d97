/** Stops the latent stores that fill the tombstones' quota, before it stops the others. */
import { MycnetError, type Spores, type TableWrite } from "../../../../core/mod.ts";
import { prefixOf, tombstoneQuota } from "../../../shared/stores/latent_tables.ts";

/** A store with a smaller share of all tombstones is never refused. */
const minShare = 0.01;

/**
 * Refuses new keys in a store with many tombstones, once there are `maxRecords` of those in all.
 * The rest of their quota lets every existing value be deleted.
 * @param writes belong to one store.
 * @throws `overloaded`.
 */
export function limitTombstones({ table }: Spores, writes: readonly TableWrite[]): void {
  if (table.usage("store", tombstoneQuota) < 1 / tombstoneQuota.scale) return;
  const held = table.tier("latent");
  const added = writes.find((it) => !held.has(prefixOf(it.table) + it.key));
  if (added === undefined) return;
  const prefix = prefixOf(added.table);
  let total = 0;
  let own = 0;
  for (const { spore } of held.values()) {
    if (spore.body.length > 0) continue;
    total++;
    if (spore.key.startsWith(prefix)) own++;
  }
  if (own < total * minShare) return;
  const message = `${added.table} takes no new key until some of its ${own} tombstones expire`;
  throw new MycnetError("overloaded", message, {
    remedy: "Use node.presence for entries that come and go, or raise maxRecords and maxBytes " +
      "in plugins.spores on every node.",
  });
}
