/**
 * Typed messages: their definitions, and their conversion to and from bytes.
 *
 * Both sides share a definition. The sender passes the schema's input type, and the receiver gets
 * its output type.
 */
import { CodecError, decodeViews, encodeAndCopy } from "@mycnet/protocols/codec";
import { resolveMessageType } from "@mycnet/protocols/frame";
import { textOf } from "@mycnet/protocols/text";
import type { MessageHandlerOf, NamedHandler, Reply, TypedReply } from "../contracts/messenger.ts";
import type { AnySchema } from "../contracts/services.ts";
import type {
  MessageDefinition,
  MessageOptions,
  RequestDefinition,
} from "../contracts/typed_messages.ts";
import { asPromise } from "../kernel/callback.ts";
import { MycnetError } from "../kernel/errors.ts";
import { checkRetiredFields } from "./define_service.ts";
import { encodingErrorCode, excessOf } from "./input_size.ts";
import { option, validateStrictly } from "./options.ts";
import { formatIssues, parseValue } from "./parsing.ts";
import { copyOf } from "./slab.ts";

/** The maximum length of a route in a frame, in bytes of UTF-8. */
export const maxRouteLength = 255;

/**
 * Defines a custom message type.
 *
 * @example
 * ```ts
 * import { defineMessage } from "@mycnet/runtime";
 * import { z } from "zod";
 *
 * const note = defineMessage("custom.note", z.object({ text: z.string().max(1000) }));
 * const ping = defineMessage("custom.ping", z.object({ n: z.int() }), z.object({ n: z.int() }));
 * ```
 * @param name `custom.` followed by at most 255 bytes, or a predefined name followed by a slash and
 * at most 255 bytes, e.g. `consensus.message/orders`.
 * @param schema the payload schema, from zod, valibot, arktype or a similar library.
 * @param reply the reply schema, if the message is used in requests.
 * @param options may take the place of `reply`.
 * @throws {MycnetError} `invalid_argument` for an invalid name, schema or option.
 */
export function defineMessage<S extends AnySchema, R extends AnySchema | undefined = undefined>(
  name: string,
  schema: S,
  reply?: R,
  options?: MessageOptions,
): MessageDefinition<S, R>;
/** Defines a one-way message type with options. */
export function defineMessage<S extends AnySchema>(
  name: string,
  schema: S,
  options: MessageOptions,
): MessageDefinition<S, undefined>;
/** Defines a custom message type. */
export function defineMessage(
  name: string,
  schema: AnySchema,
  reply?: AnySchema | MessageOptions,
  options: MessageOptions = {},
): MessageDefinition {
  if (isOptions(reply)) return defineMessage(name, schema, undefined, reply);
  const route = typeof name === "string" ? resolveMessageType(name)?.route : undefined;
  if (route === undefined || new TextEncoder().encode(route).length > maxRouteLength) {
    throw invalid(
      `the message name ${JSON.stringify(name)} must be "custom." followed by at most 255 bytes ` +
        "of valid Unicode",
    );
  }
  checkSchema(`${name}: schema`, schema);
  if (reply !== undefined) checkSchema(`${name}: reply`, reply);
  validateStrictly("defineMessage", options, { retiredFields: option.delegated });
  const { retiredFields } = options;
  checkRetiredFields(name, retiredFields ?? []);
  return Object.freeze({ name, schema, reply, ...(retiredFields && { retiredFields }) });
}

function isOptions(argument: unknown): argument is MessageOptions {
  return typeof argument === "object" && argument !== null && "retiredFields" in argument;
}

function checkSchema(where: string, schema: AnySchema): void {
  if (typeof schema?.["~standard"]?.validate === "function") return;
  throw invalid(`${where} is not a schema; use a Standard Schema such as zod, valibot or arktype`);
}

function invalid(message: string): MycnetError {
  return new MycnetError("invalid_argument", message);
}

// Conversion between typed messages and bytes.
//
// The sender validates a value, to report mistakes where they are made, and sends it unparsed. The
// receiver validates it again. An invalid message is counted and never reaches the handler, and a
// request fails with `invalid_argument`. Large byte fields are copied once when sent, and the
// handler gets views of the received bytes.

/**
 * Validates and encodes a message as it is now. Returns a promise only if the schema does.
 * @throws {MycnetError} `invalid_argument`, naming the field; `too_large`.
 */
export function toBytes(
  { name, schema }: MessageDefinition,
  value: unknown,
): Uint8Array<ArrayBuffer> | Promise<Uint8Array<ArrayBuffer>> {
  return write(schema, value, `"${name}"`, (problems) => {
    throw new MycnetError("invalid_argument", `"${name}" was not sent: ${problems}`);
  });
}

/** Decodes a reply. @throws {MycnetError} `internal` if it does not match the reply schema. */
export async function replyOf(
  { name, reply }: RequestDefinition,
  bytes: Uint8Array,
): Promise<unknown> {
  return await read(reply, bytes, (problems) => {
    throw new MycnetError("internal", `the reply to "${name}" is invalid: ${problems}`);
  });
}

/** Decodes one node's reply. A reply that does not match its schema counts as that node's error. */
export async function typedReply(
  message: RequestDefinition,
  reply: Reply,
): Promise<TypedReply<RequestDefinition>> {
  if (!reply.ok) return reply;
  const { node, bytes } = reply;
  try {
    return { node, ok: true, value: await replyOf(message, bytes) };
  } catch (error) {
    return { node, ok: false, error: error as MycnetError };
  }
}

/** @throws {MycnetError} `invalid_argument` if the message has no reply schema. */
export function checkHasReply({ name, reply }: MessageDefinition): void {
  if (reply !== undefined) return;
  throw new MycnetError(
    "invalid_argument",
    `"${name}" cannot be used in a request: its definition has no reply schema`,
  );
}

/**
 * Wraps a typed handler as a handler of bytes.
 * @param refused is called for each invalid message.
 */
export function bytesHandler<D extends MessageDefinition>(
  definition: D,
  handler: MessageHandlerOf<D>,
  refused: () => void,
): NamedHandler {
  const { name, schema, reply } = definition;
  const refuse = (problems: string): never => {
    refused();
    throw new MycnetError("invalid_argument", `"${name}" is invalid: ${problems}`);
  };
  const answer = (value: unknown) => {
    if (reply === undefined) return undefined;
    return write(reply, value, `the reply to "${name}"`, (problems) => {
      throw new Error(`the handler of "${name}" returned an invalid reply: ${problems}`);
    });
  };
  return (bytes, context) =>
    after(
      read(schema, bytes, refuse),
      (value) => after(handler(value as never, context) as unknown, answer),
    ) as ReturnType<NamedHandler>;
}

/** Validates and encodes a value. Returns a promise only if the schema does. */
function write(
  schema: AnySchema,
  value: unknown,
  what: string,
  refuse: (problems: string) => never,
): Uint8Array<ArrayBuffer> | Promise<Uint8Array<ArrayBuffer>> {
  const parsed = parseValue(schema, value);
  if (!(parsed instanceof Promise)) {
    return parsed.issues === undefined ? encoded(value, what) : refuse(formatIssues(parsed.issues));
  }
  // The caller may change the value while the schema works.
  const bytes = encoded(value, what);
  return parsed.then(({ issues }) => issues === undefined ? bytes : refuse(formatIssues(issues)));
}

/** Decodes and validates bytes. Returns a promise only if the schema does. */
function read(
  schema: AnySchema,
  bytes: Uint8Array,
  refuse: (problems: string) => never,
): unknown {
  const excess = excessOf(bytes);
  if (excess !== undefined) refuse(`it ${excess}`);
  let value: unknown;
  try {
    value = bytes.length === 0 ? undefined : decodeViews(bytes);
  } catch (error) {
    if (!(error instanceof CodecError)) throw error;
    refuse(error.message);
  }
  return after(
    parseValue(schema, value),
    (it) => it.issues === undefined ? it.value : refuse(formatIssues(it.issues)),
  );
}

/** Like `then`, but synchronous for a plain value, so that synchronous handlers need no promise. */
function after<T, R>(value: T | Promise<T>, next: (value: T) => R): R | Promise<Awaited<R>> {
  const later = asPromise(value);
  return later === undefined ? next(value as T) : later.then(next) as Promise<Awaited<R>>;
}

/** Encodes a value. Undefined is zero bytes, so an untyped handler's empty reply is valid. */
function encoded(value: unknown, what: string): Uint8Array<ArrayBuffer> {
  if (value === undefined) return new Uint8Array(0);
  let bytes: Uint8Array<ArrayBuffer>;
  try {
    bytes = encodeAndCopy(value, what, copyOf);
  } catch (error) {
    throw new MycnetError(encodingErrorCode(error), textOf(error), { cause: error });
  }
  const excess = excessOf(bytes);
  if (excess !== undefined) throw new MycnetError("too_large", `${what} ${excess}`);
  return bytes;
}
