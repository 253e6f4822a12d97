/** Reads the properties that routing rules match on from a node's signed directory record. */
import { decode } from "@mycnet/protocols/codec";
import type { Spore } from "@mycnet/protocols/spore";
import { X509Certificate } from "node:crypto";
import { z } from "zod";
import { withoutCodegen } from "../../../../core/mod.ts";
import { namesIn } from "../../../shared/certificates/chain.ts";
import type { NodeDetails } from "../directory/offers.ts";

const fields = z.object({
  metadata: z.record(z.string(), z.string()).catch({}),
  ruled: z.array(z.string()).catch([]),
});

/**
 * Returns a function that reads a valid record's details when they are first needed.
 * @param allRuled the whole `ruled` of a record that continues beyond this spore.
 */
export function nodeDetails(
  { body, signed: [, , chain] }: Spore,
  allRuled?: readonly string[],
): () => NodeDetails {
  let details: NodeDetails | undefined;
  const read = (): NodeDetails => {
    const { metadata, ruled } = fields.parse(decode(body), withoutCodegen);
    // Unauthenticated nodes have no certificate, and their metadata stands in for its tags.
    let tags = chain.length === 0 ? metadata : undefined;
    return {
      metadata,
      ruled: allRuled ?? ruled,
      get tags() {
        return tags ??= namesIn([new X509Certificate(chain[0])])[0]?.tags ?? {};
      },
    };
  };
  return () => details ??= read();
}
