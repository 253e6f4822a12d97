/** Lets a node without the `latent` plugin say so, so that its peers do not wait for its answers. */
import { encode } from "@mycnet/protocols/codec";
import { type MessageFields, messageTypes } from "@mycnet/protocols/frame";
import type { PeerLink } from "../../../core/mod.ts";

const sporeGossip = messageTypes["service.directory"];

/** The fields of that reply. */
export const noGossipFields: MessageFields = Object.freeze({ route: "absent" });

/** Replies to a message that has no handler, if it is spore gossip. */
export function declineGossip(
  link: Pick<PeerLink, "usable" | "full" | "send">,
  type: number,
  { route }: MessageFields,
): void {
  if (type !== sporeGossip || route === noGossipFields.route) return;
  if (link.usable && !link.full) link.send(type, noGossipFields, encode({}));
}
