/** Gives the built-in plugins access to the certificates at a link's other end. */
import type { CertifiedName } from "@mycnet/protocols/removals";
import type { Connection, PeerLink } from "../../../core/mod.ts";

/** Returns the names in the certificate chain that a link's peer has presented, if any. */
export function certifiedPath(
  link: PeerLink & { readonly connection?: Connection } | undefined,
): readonly CertifiedName[] | undefined {
  const authentication = link?.connection?.authentication;
  return authentication?.kind === "verified" ? authentication.path : undefined;
}
