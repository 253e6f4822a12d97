/** How the `certificates` plugin tells the `invitations` plugin what it has certified. */
import type { CertifiedName } from "@mycnet/protocols/removals";
import { type Slot, slot } from "../../../../core/mod.ts";

/** The rights that a certificate gave a node id. Without `tags`, they were not recorded. */
export type Grant = Pick<CertifiedName, "type" | "tags" | "claim">;

/** Return the last grant that this node has signed for an id, even if it has expired. */
export const issuedGrants: Slot<(id: string) => Grant | undefined> = slot("certificates.grants");
