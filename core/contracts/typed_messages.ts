/** Message types: named messages whose payload and reply have schemas. */
import type { SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { AnySchema } from "./services.ts";

/** A message type, created by `defineMessage` or predefined in `messages`. */
export interface MessageDefinition<
  S extends AnySchema = AnySchema,
  R extends AnySchema | undefined = AnySchema | undefined,
> {
  /** The message name on the wire. */
  readonly name: string;
  /** The schema of the payload. */
  readonly schema: S;
  /** The schema of the reply, or undefined for a one-way message. */
  readonly reply: R;
  /** See {@linkcode MessageOptions.retiredFields}. */
  readonly retiredFields?: readonly string[];
}

/** The last argument of `defineMessage`. */
export interface MessageOptions {
  /**
   * Fields of the payload that are removed on purpose, such as `"author.bio"`. A guaranteed message
   * with any other field that its sender declares waits for a handler that has it.
   */
  readonly retiredFields?: readonly string[];
}

/** A message type that has a reply. */
export type RequestDefinition = MessageDefinition<AnySchema, AnySchema>;

/** The payload type that a sender passes. */
export type MessageValue<D extends MessageDefinition> = SchemaInput<D["schema"]>;

/** The payload type that a receiver gets, after parsing. */
export type ReceivedValue<D extends MessageDefinition> = SchemaOutput<D["schema"]>;

/** The type that a handler returns; void for a one-way message. */
export type ReplyValue<D extends MessageDefinition> = D["reply"] extends AnySchema
  ? SchemaInput<D["reply"]>
  : void;

/** The reply type that a requester gets, after parsing. */
export type ReceivedReply<D extends RequestDefinition> = SchemaOutput<D["reply"]>;
