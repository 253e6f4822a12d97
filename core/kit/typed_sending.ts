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

/** The option that names the schema from which a message's bytes come. */
export interface WithSchema {
  /** A guaranteed message and a request carry the fields that this declares. */
  readonly [payloadSchema]?: AnySchema;
}

/** Adds the schema to the options of a guaranteed message or a request. Wrong ones stay so. */
function withSchema<Options extends object | undefined>(
  options: Options,
  { schema }: MessageDefinition,
): Options {
  const given: unknown = options ?? {};
  const isChecked = isPlain(given) && (given.reliability ?? "guaranteed") === "guaranteed";
  return isChecked ? { ...options, [payloadSchema]: schema } : options;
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
  const reply = await sender.request(node, message.name, bytes, withSchema(options, message));
  return await replyOf(message, reply);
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
    const replies = sender.scatter(message.name, await payload, withSchema(options, message));
    for await (const reply of replies) {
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
  const validate = (reply: Uint8Array): unknown => replyOf(message, reply);
  const replies = await sender.quorum(message.name, bytes, withSchema(options, message), validate);
  return await Promise.all(replies.map((reply) => typedReply(message, reply)));
}
