/** Lets a link outlive the certificate of its handshake. */
import type { CertifiedName } from "@mycnet/protocols/removals";
import { type Slot, slot } from "../../../core/mod.ts";

/** Each function tells whether a peer has a valid certificate with that name's key and rights. */
export const renewalChecks: Slot<(name: CertifiedName) => boolean> = slot("mycnet.renewal-checks");
