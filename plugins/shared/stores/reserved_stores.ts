/** The latent store in which a full node's signature means more than a worker's. */
import { encode } from "@mycnet/protocols/codec";
import type { Spore } from "@mycnet/protocols/spore";
import type { SporeDraft } from "../../../core/mod.ts";
import { formatVersions } from "../storage/formats.ts";

/** The store of the cluster's routing rules. */
export const routingStore = "mycnet.routing";

/** Returns what a full node may sign in place of a value, without lending its writer authority. */
export function adoptedForm(spore: Spore): SporeDraft {
  const [store] = spore.subject.split("/", 1);
  if (store !== routingStore || spore.type === "sclerotia") return spore;
  const noRules = { format: formatVersions["routing rules"], rules: null };
  return { kind: spore.kind, subject: spore.subject, body: encode(noRules) };
}
