/** Finds the tier of a store, so that a command does not write to another store of that name. */
import { statedReason, type StoreTier } from "../../../core/mod.ts";
import type { AdminClient } from "../../admin_client.ts";
import { type Output, printableJson } from "../../output.ts";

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

async function exists(client: AdminClient, tier: StoreTier, store: string): Promise<boolean> {
  if ((await openedStores(client, tier)).includes(store)) return true;
  const page = client.call(`GET /api/v1/stores/${tier}/records`, { query: { store, limit: "1" } });
  return await unlessMissing(page.then((it) => it.records.length > 0), false);
}

/** Returns the latent tier if only that has the store, and otherwise the primary one. */
export async function findTier(
  client: AdminClient,
  out: Output,
  store: string,
): Promise<StoreTier> {
  if (!await exists(client, "latent", store)) return "primary";
  if (!await exists(client, "primary", store)) return "latent";
  out.note(`Using the primary store ${printableJson(store)}. For the latent one, add --latent.`);
  return "primary";
}
