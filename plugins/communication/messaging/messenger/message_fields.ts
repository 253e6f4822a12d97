/**
 * Passes the fields that the sender of a guaranteed message or a request declares, in its metadata,
 * and checks them.
 */
import { decodeViews, encode } from "@mycnet/protocols/codec";
import {
  type AnySchema,
  isPlain,
  type MessageDefinition,
  parseValue,
} from "../../../../core/mod.ts";
import { LostFieldError } from "../../../shared/calls/guaranteed.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import { lostFieldReason, sentFieldsOf } from "../../../shared/fields/sent_fields.ts";
import { declaredBy } from "../../../shared/records/declared.ts";
import { mayHaveDefaults } from "../../../shared/records/state_defaults.ts";
import { pinDefaults, type PinnedForm } from "../../../shared/records/stored_defaults.ts";

/** Returns the payload for a handler, or why it must not get the message. */
export type FieldCheck = (body: Uint8Array, metadata: Uint8Array) => Uint8Array | LostFieldError;

/** Returns the metadata for a payload that was encoded from a value of this schema. */
export function fieldMetadata(schema: AnySchema, body: Uint8Array): Uint8Array | undefined {
  const fields = body.length === 0 ? undefined : sentFieldsOf(schema, decodeViews(body));
  return fields === undefined ? undefined : encode({ fields });
}

/** Returns a payload with its defaults, so that every attempt gets the same. */
export function withDefaults(schema: AnySchema, bytes: Uint8Array): Uint8Array {
  if (bytes.length === 0 || !mayHaveDefaults(schema)) return bytes;
  const input = decodeViews(bytes);
  const parsed = parseValue(schema, input);
  // To wait for an asynchronous schema would let later messages overtake this one.
  if (parsed instanceof Promise || parsed.issues !== undefined) return bytes;
  return (pinDefaults(schema, { bytes, input, output: parsed.value }) as PinnedForm).bytes;
}

/** Returns the check of a message type's handler. It leaves a malformed message to that handler. */
export function fieldCheck({ schema, retiredFields }: MessageDefinition): FieldCheck {
  return (body, metadata) => {
    const sent = tryDecode(metadata);
    if (!isPlain(sent) || typeof sent.fields !== "string") return body;
    const value = tryDecode(body);
    const reason = lostFieldReason({ schema, retiredFields }, value, sent.fields);
    if (reason !== undefined) return new LostFieldError(reason);
    // As in `parseSent`, even a strict schema ignores the other fields.
    const declared = declaredBy(schema, "input").pick(value);
    if (declared === value) return body;
    const parsed = parseValue(schema, value);
    return parsed instanceof Promise || parsed.issues === undefined ? body : encode(declared);
  };
}
