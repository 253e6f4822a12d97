/** What the plugin provides: the messenger, with message types and the check of fencing tokens. */
import {
  broadcastTyped,
  type ByteSender,
  bytesHandler,
  durationMs,
  invalidOption,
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
  validateOptions,
  withFencing,
} from "../../../../core/mod.ts";
import * as rules from "../../../../core/node/option_rules.ts";
import { fieldCheck } from "./message_fields.ts";
import type { NodeMessenger } from "./messenger.ts";

/** Returns the capability. @param refused is called for each invalid message. */
export function typedMessenger(
  node: NodeMessenger,
  fences: Pick<Locks, "admit">,
  refused: () => void,
): Messenger {
  const sender = checkedSender(node);
  return {
    send: (
      to: string,
      name: string | MessageDefinition,
      value: Uint8Array,
      options?: SendOptions,
    ) =>
      typeof name === "string"
        ? sender.send(to, name, value, options)
        : sendTyped(sender.send, to, name, value, options),
    request: (
      to: string,
      name: string | RequestDefinition,
      value: Uint8Array,
      options?: RequestOptions,
    ) =>
      typeof name === "string"
        ? sender.request(to, name, value, options)
        : requestTyped(sender, to, name, value, options),
    broadcast: (name: string | MessageDefinition, value: Uint8Array, options?: SendOptions) =>
      typeof name === "string"
        ? sender.broadcast(name, value, options)
        : broadcastTyped(sender, name, value, options),
    scatter: (name: string | RequestDefinition, value: Uint8Array, options?: ScatterOptions) =>
      typeof name === "string"
        ? sender.scatter(name, value, options)
        : scatterTyped(sender, name, value, options),
    quorum: (
      name: string | RequestDefinition,
      value: Uint8Array,
      options: QuorumOptions,
      validate?: (reply: Uint8Array) => unknown,
    ) =>
      typeof name === "string"
        ? sender.quorum(name, value, options, validate)
        : quorumTyped(sender, name, value, options),
    handle(name: string | MessageDefinition, handler: NamedHandler): Disposable {
      if (typeof name === "string") return node.handle(name, withFencing(fences, handler));
      const typed = bytesHandler(name, handler as never, refused);
      return node.handle(name.name, withFencing(fences, typed), fieldCheck(name));
    },
    pause: node.pause,
    resume: node.resume,
  } as Messenger;
}

/** A message without any time to live could only be dropped, or be handled too late. */
function checkTtl(method: string, options: SendOptions | undefined): void {
  const ttl = options?.ttl ?? undefined;
  if (ttl === undefined || durationMs(ttl) !== 0) return;
  throw invalidOption(
    method,
    "ttl: must be above 0; leave it out for a message that never expires",
  );
}

/** Returns a sender that refuses wrong options. */
function checkedSender(node: NodeMessenger): ByteSender {
  return {
    send(to, name, payload, options) {
      validateOptions("send", options, rules.send);
      checkTtl("send", options);
      return node.send(to, name, payload, options);
    },
    request(to, name, payload, options) {
      validateOptions("request", options, rules.request);
      return node.request(to, name, payload, options);
    },
    broadcast(name, payload, options) {
      validateOptions("broadcast", options, rules.send);
      checkTtl("broadcast", options);
      return node.broadcast(name, payload, options);
    },
    scatter(name, payload, options) {
      validateOptions("scatter", options, rules.scatter);
      return node.scatter(name, payload, options);
    },
    quorum(name, payload, options, validate) {
      validateOptions("quorum", options, rules.quorum);
      return node.quorum(name, payload, options, validate);
    },
  };
}
