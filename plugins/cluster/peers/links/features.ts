/** What a link offers in its hello, given this node's keys and profiles. */
import { samePrincipal } from "@mycnet/protocols/identity";
import type { LinkOptions, LinkSigner } from "@mycnet/protocols/link";
import type { LinkCapabilities } from "@mycnet/protocols/negotiation";
import type { Identity } from "../../../../core/mod.ts";
import { blockCodec, blockCodecNames } from "../../../shared/encoding/block_codecs.ts";

/** Returns the signer for encryption level `high`, or undefined if the node has no keys. */
export function signerOf(identity: Identity | undefined): LinkSigner | undefined {
  if (identity?.credentials === undefined) return undefined;
  return {
    sign: (bytes) => identity.sign(bytes),
    verify(bytes, proof, peer) {
      const verdict = identity.verify(bytes, proof);
      if (!verdict.ok) return verdict.reason;
      const { principal } = verdict;
      if (principal !== undefined && samePrincipal(principal, peer)) return undefined;
      return `it is signed by ${principal?.id ?? "an unauthenticated node"}, not by ${peer.id}`;
    },
  };
}

/** Returns the capabilities without the block codecs that no profile names or that did not load. */
export function offeredCapabilities({ capabilities, profiles }: LinkOptions): LinkCapabilities {
  const isNamed = (name: string) =>
    Object.values(profiles).some((it) => it?.compressions?.includes(name));
  const compressions = capabilities.compressions.filter((name) =>
    !blockCodecNames.includes(name) || isNamed(name) && blockCodec(name) !== undefined
  );
  return { ...capabilities, compressions };
}
