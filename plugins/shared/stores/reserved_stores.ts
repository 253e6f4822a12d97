/** The latent stores in which a full node's signature means more than a worker's. */
import { encode } from "@mycnet/protocols/codec";
import type { Spore } from "@mycnet/protocols/spore";
import type { SporeDraft } from "../../../core/mod.ts";
import { formatVersions } from "../storage/formats.ts";

/** The store of the cluster's routing rules. */
export const routingStore = "mycnet.routing";

/**
 * The store in which nodes of release 9 list the names that have had an `authorize` function. Later
 * nodes only keep and relay its values, on which the older gateways rely, also after a rollback.
 */
export const guardedNamesStore = "mycnet.authorize";

/** What any value of another node amounts to: it sets no rules, and lifts no requirement. */
const powerlessValues = new Map<string, object>([
  [routingStore, { format: formatVersions["routing rules"], rules: null }],
  [guardedNamesStore, { format: formatVersions["guarded names"] }],
]);

/** Returns what a full node may sign in place of a value, without lending its writer authority. */
export function adoptedForm(spore: Spore): SporeDraft {
  const [store] = spore.subject.split("/", 1);
  const value = powerlessValues.get(store);
  if (value === undefined || spore.type === "sclerotia") return spore;
  return { kind: spore.kind, subject: spore.subject, body: encode(value) };
}
