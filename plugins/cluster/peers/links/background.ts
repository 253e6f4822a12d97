/**
 * Distinguishes the runtime's periodic messages from application traffic, so that they do not speed
 * up health checks.
 */
import { type MessageFields, messageTypes } from "@mycnet/protocols/frame";

const serviceCall = messageTypes["service.call"];
/** The message type of spore gossip. */
export const sporeGossip: number = messageTypes["service.directory"];

/** True for a message or request that nodes exchange even when the application does nothing. */
export function isBackground(type: number, { route }: MessageFields): boolean {
  if (type === serviceCall) {
    return route === "mycnet.coordination/renew" || route === "mycnet.coordination/status";
  }
  if (type === messageTypes["consensus.message"]) return route === "coordination/idle";
  if (type === messageTypes["shards.status"]) return true;
  return type === sporeGossip || type === messageTypes["node.removals"];
}
