/** Finds what the gateways of release 9 answer, and would refuse once they are upgraded. */
import { MycnetError } from "../../../core/mod.ts";
import {
  isClosedByUpgrade,
  lastOpenRelease,
  type Publication,
} from "../../../plugins/shared/calls/closed_names.ts";
import type { AdminClient } from "../../admin_client.ts";
import { pluginConfig } from "../../manifest/gateway.ts";
import { withReleases } from "../../releases.ts";

const answerMs = 5000;

/** Returns what a node's gateway publishes. Undefined if it has none, or does not tell. */
async function publicationOf(client: AdminClient, id: string): Promise<Publication | undefined> {
  const view = await client
    .call("GET /api/v1/cluster/nodes/:id/config", { params: { id }, limitMs: answerMs })
    .catch(() => undefined);
  const config = pluginConfig(view?.running, "public-gateway");
  return config && { services: [], anonymous: [], ...config };
}

/**
 * Returns the error that stops a rolling restart of these nodes, if their upgrade would close a
 * name. A node that does not answer is left to its own health, which stops the restart after it.
 */
export async function closingUpgrade(
  client: AdminClient,
  ids: readonly string[],
): Promise<MycnetError | undefined> {
  const nodes = await withReleases<{ id: string; release?: number }>(
    client,
    ids.map((id) => ({ id })),
    () => true,
  );
  const older = nodes.filter((it) => it.release === lastOpenRelease);
  if (older.length === 0) return undefined;
  const { services } = await client.call("GET /api/v1/services");
  const names = new Set<string>();
  const gateways = new Set<string>();
  for (const { id } of older) {
    const publication = await publicationOf(client, id);
    for (const { service } of services) {
      if (publication === undefined || !isClosedByUpgrade(publication, service)) continue;
      names.add(service.name);
      gateways.add(id);
    }
  }
  if (names.size === 0) return undefined;
  const message = `the upgrade would close ${[...names].join(", ")} at the gateway of ` +
    `${[...gateways].join(", ")}, because everything that a gateway publishes needs an ` +
    "`authorize` function";
  const remedy = `First deploy the functions on release ${lastOpenRelease}, with ` +
    "`authorize: () => true` for what is public. If this deploy brings them, add " +
    "--adds-authorize.";
  return new MycnetError("conflict", message, { remedy });
}
