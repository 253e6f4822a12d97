/** Checks the expired certificate of a node that joins again with a valid token. */
import type { JoinRequest } from "@mycnet/protocols/joining";
import { type CertificateRequest, type Identity, MycnetError } from "../../../../core/mod.ts";
import { checkChain, fingerprint, validUntil } from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import { renewalOf } from "../renewal/renewal.ts";

/**
 * Returns the request for the same certificate with new dates. The caller has checked the token, and
 * that the joiner holds the key.
 * @throws `permission_denied` unless the cluster has certified that node, and has not removed it.
 */
export function renewalAfterExpiry(
  { id, type, publicKey }: JoinRequest,
  certificate: string,
  { credentials, removals, self }: Identity,
  nowMs: number,
): CertificateRequest {
  const refusal = (reason: string) =>
    new MycnetError(
      "permission_denied",
      `the certificate of "${id}" cannot be renewed: ${reason}`,
      {
        remedy: `Invite the node by name, with \`mycnet invite --id ${id} --type ${type}\`.`,
      },
    );
  const chain = parsePem(certificate, "the expired certificate");
  const roots = parsePem(credentials!.authorities, "the cluster's CA certificates");
  const lastValidAt = Math.min(...chain.map((it) => validUntil(it)));
  const verdict = checkChain(chain.map((it) => Uint8Array.from(it.raw)), roots, lastValidAt, nowMs);
  if (!verdict.ok) throw refusal(verdict.reason);
  const { principal, path } = verdict;
  const isSameNode = principal.cluster === self.cluster && principal.id === id;
  if (!isSameNode || path[0].key !== fingerprint(publicKey)) throw refusal("it is another node's");
  if (principal.type !== type) {
    throw refusal(`it is a ${principal.type}, but the token is for a ${type}`);
  }
  const removal = removals.refusal(path);
  if (removal !== undefined) throw refusal(removal);
  return renewalOf(chain);
}
