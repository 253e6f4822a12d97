/**
 * Distinguishes the runtime's periodic messages from application traffic, so that they do not speed
 * up health checks.
 */
import { type MessageFields, messageTypes } from "@mycnet/protocols/frame";

const serviceCall = messageTypes["service.call"];
const sporeGossip = messageTypes["service.directory"];
const memberReports = messageTypes["node.members"];
const relayReports = messageTypes["relay.reach"];
const removals = messageTypes["node.removals"];

/** True for the types that spread news over whatever links exist, and need none in particular. */
export function isGossip(type: number): boolean {
  return type === sporeGossip || type === memberReports || type === relayReports ||
    type === removals;
}

/** True for a message or request that nodes exchange even when the application does nothing. */
export function isBackground(type: number, { route }: MessageFields): boolean {
  if (type === serviceCall) {
    return route === "mycnet.coordination/renew" || route === "mycnet.coordination/status";
  }
  if (type === messageTypes["consensus.message"]) return route === "coordination/idle";
  if (type === messageTypes["shards.status"]) return true;
  // The link inside a tunnel has its own checks, whose pings must not speed up those of its carrier.
  if (type === messageTypes["relay.dial"] || type === messageTypes["relay.arrive"]) return true;
  return isGossip(type);
}
