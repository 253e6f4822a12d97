/** Checks the expired certificate of a node that joins again with a valid token. */
import type { JoinRequest } from "@mycnet/protocols/joining";
import { type CertificateRequest, type Identity, MycnetError } from "../../../../core/mod.ts";
import {
  checkChain,
  fingerprint,
  namesIn,
  validUntil,
} from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import { renewalOf } from "../renewal/renewal.ts";

/** What an expired certificate entitles its holder to. */
export type ExpiredVerdict =
  /** The same certificate with new dates. */
  | { readonly isTrusted: true; readonly renewal: CertificateRequest }
  /**
   * Nothing beyond the token. The holder of a removed issuer's key can write any id, tags and
   * claim into a certificate, so its `tags` may only narrow those of the token.
   */
  | {
    readonly isTrusted: false;
    readonly reason: string;
    readonly tags: Readonly<Record<string, string>>;
  };

/**
 * Judges an expired certificate. The caller has checked the token, and that the joiner holds the key.
 * @throws `permission_denied` if it has another id, key or type, or its node was removed.
 */
export function judgeExpired(
  { id, type, publicKey }: JoinRequest,
  certificate: string,
  { credentials, removals, self }: Identity,
  nowMs: number,
): ExpiredVerdict {
  const refusal = (reason: string) =>
    new MycnetError(
      "permission_denied",
      `the certificate of "${id}" cannot be renewed: ${reason}`,
      {
        remedy:
          `Invite the node by name, which keeps its type and tags: \`mycnet invite --id ${id}\`.`,
      },
    );
  const chain = parsePem(certificate, "the expired certificate");
  const roots = parsePem(credentials!.authorities, "the cluster's CA certificates");
  const lastValidAt = Math.min(...chain.map((it) => validUntil(it)));
  const verdict = checkChain(chain.map((it) => Uint8Array.from(it.raw)), roots, lastValidAt, nowMs);
  const path = verdict.ok ? verdict.path : namesIn(chain);
  const [name] = path;
  const isForeign = verdict.ok && verdict.principal.cluster !== self.cluster;
  if (isForeign || name?.id !== id || name.key !== fingerprint(publicKey)) {
    throw refusal("it is another node's");
  }
  if (name.type !== type) throw refusal(`it is a ${name.type}, but the token is for a ${type}`);
  if (removals.isRemoved(name)) throw refusal(removals.refusal(path)!);
  const reason = verdict.ok ? removals.refusal(path) : verdict.reason;
  if (reason !== undefined) return { isTrusted: false, reason, tags: name.tags ?? {} };
  return { isTrusted: true, renewal: renewalOf(chain) };
}
