/** Sends the values of message types through anything that sends bytes. */
import type {
  BroadcastResult,
  ByteSender,
  QuorumOptions,
  RequestOptions,
  ScatterOptions,
  SendOptions,
  TypedReply,
} from "../contracts/messenger.ts";
import type { AnySchema } from "../contracts/services.ts";
import type { MessageDefinition, RequestDefinition } from "../contracts/typed_messages.ts";
import { checkHasReply, replyOf, toBytes, typedReply } from "./define_message.ts";
import { isPlain } from "../kernel/config.ts";

/** The key under which the options of a typed message pass its schema to the messenger. */
export const payloadSchema: unique symbol = Symbol.for("mycnet.payloadSchema");

/** The options of a message, with the schema from which its bytes come. */
export interface TypedSendOptions extends SendOptions {
  /** A guaranteed message is stored with the fields that this declares. */
  readonly [payloadSchema]?: AnySchema;
}

/** Adds the schema to options that may make a message guaranteed. Wrong ones are left to be refused. */
function withSchema(
  options: SendOptions | undefined,
  { schema }: MessageDefinition,
): TypedSendOptions {
  const mayBeStored = options === undefined ||
    (isPlain(options) && (options.reliability ?? "guaranteed") === "guaranteed");
  return mayBeStored ? { ...options, [payloadSchema]: schema } : options;
}

// Each function encodes its value before it returns, since the caller may then change it. A payload
// is awaited only if its schema is asynchronous, so that messages keep their order.

/** See `Messenger.send`. Not async: an extra promise is measurable on this hot path. */
export function sendTyped(
  sendBytes: ByteSender["send"],
  node: string,
  message: MessageDefinition,
  value: unknown,
  options: SendOptions | undefined,
): Promise<void> {
  const send = (bytes: Uint8Array): Promise<void> =>
    sendBytes(node, message.name, bytes, withSchema(options, message));
  try {
    const payload = toBytes(message, value);
    return payload instanceof Promise ? payload.then(send) : send(payload);
  } catch (error) {
    return Promise.reject(error);
  }
}

/** See `Messenger.request`. */
export async function requestTyped(
  sender: Pick<ByteSender, "request">,
  node: string,
  message: RequestDefinition,
  value: unknown,
  options: RequestOptions | undefined,
): Promise<unknown> {
  checkHasReply(message);
  const payload = toBytes(message, value);
  const bytes = payload instanceof Promise ? await payload : payload;
  return await replyOf(message, await sender.request(node, message.name, bytes, options));
}

/** See `Messenger.broadcast`. */
export async function broadcastTyped(
  sender: Pick<ByteSender, "broadcast">,
  message: MessageDefinition,
  value: unknown,
  options: SendOptions | undefined,
): Promise<BroadcastResult> {
  const payload = toBytes(message, value);
  const bytes = payload instanceof Promise ? await payload : payload;
  return await sender.broadcast(message.name, bytes, withSchema(options, message));
}

/** See `Messenger.scatter`. */
export function scatterTyped(
  sender: Pick<ByteSender, "scatter">,
  message: RequestDefinition,
  value: unknown,
  options: ScatterOptions | undefined,
): AsyncIterable<TypedReply<RequestDefinition>> {
  const payload = Promise.try(toBytes, message, value);
  payload.catch(() => {}); // The loop throws the error.
  return (async function* () {
    checkHasReply(message);
    for await (const reply of sender.scatter(message.name, await payload, options)) {
      yield await typedReply(message, reply);
    }
  })();
}

/** See `Messenger.quorum`. */
export async function quorumTyped(
  sender: Pick<ByteSender, "quorum">,
  message: RequestDefinition,
  value: unknown,
  options: QuorumOptions,
): Promise<readonly TypedReply<RequestDefinition>[]> {
  checkHasReply(message);
  const payload = toBytes(message, value);
  const bytes = payload instanceof Promise ? await payload : payload;
  const replies = await sender.quorum(message.name, bytes, options, (it) => replyOf(message, it));
  return await Promise.all(replies.map((reply) => typedReply(message, reply)));
}
