/**
 * Distinguishes the runtime's own traffic from the application's.
 *
 * An application's handlers may hang for good. Whatever limits them therefore keeps separate room
 * for the runtime, or they would stop Raft, and with it locks and stores.
 */
import { messageTypeName, messageTypes } from "@mycnet/protocols/frame";

/** The beginnings of the names that only the runtime uses. */
const runtimePrefixes: readonly string[] = [
  "custom.mycnet.",
  "memory.",
  "node.",
  "relay.",
  "sessions.",
  "shards.",
];

/** The runtime's other names. Each includes the routes below it. */
const runtimeNames: readonly string[] = [
  "certificate.renew",
  "consensus.message/coordination",
  "resource.allocation/vm",
  "service.directory",
];

/** True for the name of a message that the runtime handles itself. */
export function isRuntimeMessage(name: string): boolean {
  return runtimePrefixes.some((prefix) => name.startsWith(prefix)) ||
    runtimeNames.some((it) => name === it || name.startsWith(`${it}/`));
}

/** True for the name of a service or transfer of the runtime. */
export function isRuntimeName(name: string): boolean {
  return name.startsWith("mycnet.");
}

/** True for a request, call or transfer of the runtime, given its frame type and route. */
export function isRuntimeExchange(type: number, route: string = ""): boolean {
  const isNamedByRoute = type === messageTypes["service.call"] ||
    type === messageTypes["bulk.data"];
  return isNamedByRoute ? isRuntimeName(route) : isRuntimeMessage(messageTypeName(type, route));
}
