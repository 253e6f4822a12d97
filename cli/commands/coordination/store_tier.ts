/** Finds the tier of a store, so that a command does not write to another store of that name. */
import { codeOf, MycnetError, statedReason, type StoreTier } from "../../../core/mod.ts";
import type { AdminClient } from "../../admin_client.ts";
import { printableJson } from "../../output.ts";

const tiers: readonly StoreTier[] = ["primary", "latent"];

/** Returns `fallback` if the node has no such route, because it lacks the tier. */
async function unlessMissing<T>(answer: Promise<T>, fallback: T): Promise<T> {
  try {
    return await answer;
  } catch (error) {
    if (statedReason(error) !== "no_route") throw error;
    return fallback;
  }
}

/** Returns the names of the stores that the node's program has opened. */
export function openedStores(client: AdminClient, tier: StoreTier): Promise<readonly string[]> {
  return unlessMissing(
    client.call(`GET /api/v1/stores/${tier}/opened`).then((it) => it.stores),
    [],
  );
}

/** Returns undefined if the node lacks the tier. */
async function exists(
  client: AdminClient,
  tier: StoreTier,
  store: string,
): Promise<boolean | undefined> {
  if ((await openedStores(client, tier)).includes(store)) return true;
  const page = client.call(`GET /api/v1/stores/${tier}/records`, { query: { store, limit: "1" } });
  return await unlessMissing(page.then((it) => it.records.length > 0), undefined);
}

/** Returns the tiers in which any node has opened a store. A node of release 10 cannot tell. */
async function tiersInUse(client: AdminClient, store: string): Promise<StoreTier[]> {
  const { seenFrom } = await client.call("GET /api/v1/cluster");
  try {
    const opened = await client.call("GET /api/v1/cluster/nodes/:id/opened-stores", {
      params: { id: seenFrom },
    });
    return tiers.filter((it) => opened[it].includes(store));
  } catch (error) {
    if (codeOf(error) !== "not_found") throw error;
    return [];
  }
}

/** Returns the tiers in which a store has keys on the asked node, or is open on any. */
export async function findTiers(client: AdminClient, store: string): Promise<StoreTier[]> {
  const latent = await exists(client, "latent", store);
  if (latent === undefined) return ["primary"];
  const known = { primary: await exists(client, "primary", store), latent };
  const inUse = await unlessMissing(tiersInUse(client, store), []);
  return tiers.filter((it) => known[it] || inUse.includes(it));
}

/** Returns the error that asks for a store's tier. */
export function unclearTier(store: string, found: readonly StoreTier[]): MycnetError {
  const name = printableJson(store);
  const message = found.length === 0
    ? `the store ${name} is empty and open on no node, so it may be primary or latent`
    : `there is both a primary and a latent store ${name}`;
  return new MycnetError("usage", message, {
    remedy: 'Add --latent if the programs open it with tier: "latent", and otherwise --primary.',
  });
}
