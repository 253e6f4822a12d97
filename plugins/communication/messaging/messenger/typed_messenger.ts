/** What the plugin provides: the messenger, with message types and the check of fencing tokens. */
import {
  broadcastTyped,
  bytesHandler,
  type Locks,
  type MessageDefinition,
  type Messenger,
  type NamedHandler,
  type QuorumOptions,
  quorumTyped,
  type RequestDefinition,
  type RequestOptions,
  requestTyped,
  type ScatterOptions,
  scatterTyped,
  type SendOptions,
  sendTyped,
  withFencing,
} from "../../../../core/mod.ts";
import type { NodeMessenger } from "./messenger.ts";

/** Returns the capability. @param refused is called for each invalid message. */
export function typedMessenger(
  node: NodeMessenger,
  fences: Pick<Locks, "admit">,
  refused: () => void,
): Messenger {
  return {
    send: (
      to: string,
      name: string | MessageDefinition,
      value: Uint8Array,
      options?: SendOptions,
    ) =>
      typeof name === "string"
        ? node.send(to, name, value, options)
        : sendTyped(node, to, name, value, options),
    request: (
      to: string,
      name: string | RequestDefinition,
      value: Uint8Array,
      options?: RequestOptions,
    ) =>
      typeof name === "string"
        ? node.request(to, name, value, options)
        : requestTyped(node, to, name, value, options),
    broadcast: (name: string | MessageDefinition, value: Uint8Array, options?: SendOptions) =>
      typeof name === "string"
        ? node.broadcast(name, value, options)
        : broadcastTyped(node, name, value, options),
    scatter: (name: string | RequestDefinition, value: Uint8Array, options?: ScatterOptions) =>
      typeof name === "string"
        ? node.scatter(name, value, options)
        : scatterTyped(node, name, value, options),
    quorum: (
      name: string | RequestDefinition,
      value: Uint8Array,
      options: QuorumOptions,
      validate?: (reply: Uint8Array) => unknown,
    ) =>
      typeof name === "string"
        ? node.quorum(name, value, options, validate)
        : quorumTyped(node, name, value, options),
    handle(name: string | MessageDefinition, handler: NamedHandler): Disposable {
      if (typeof name === "string") return node.handle(name, withFencing(fences, handler));
      const typed = bytesHandler(name, handler as never, refused);
      return node.handle(name.name, withFencing(fences, typed));
    },
    pause: node.pause,
    resume: node.resume,
  } as Messenger;
}
