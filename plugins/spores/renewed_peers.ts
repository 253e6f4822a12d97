/** Finds a peer's renewed certificate in its spores, which it signs again after each renewal. */
import type { CertifiedName } from "@mycnet/protocols/removals";
import { sporeStatement, type SporeTable } from "@mycnet/protocols/spore";
import { X509Certificate } from "node:crypto";
import type { Identity } from "../../core/mod.ts";
import { namesIn } from "../shared/certificates/chain.ts";
import { hasSameRights } from "../shared/certificates/renewed.ts";

/** See `renewalChecks`. Only the same key proves that the link's other end has the certificate. */
export function hasRenewed(table: SporeTable, identity: Identity, before: CertifiedName): boolean {
  const spore = table.tier("latent").get(`services/${before.id}`)?.spore;
  if (spore === undefined) return false;
  const [bytes, signature, chain] = spore.signed;
  if (!identity.verify(sporeStatement(bytes, chain), { signature, chain }).ok) return false;
  const [now] = namesIn(chain.map((it) => new X509Certificate(it)));
  return now?.key === before.key && hasSameRights(now, before);
}
