/** Passes the fields that a guaranteed message's sender declares, in its metadata, and checks them. */
import { decodeViews, encode } from "@mycnet/protocols/codec";
import { type AnySchema, isPlain, type MessageDefinition } from "../../../../core/mod.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import { lostFieldReason, sentFieldsOf } from "../../../shared/fields/sent_fields.ts";

/** Returns why a handler must not get a message. */
export type FieldCheck = (body: Uint8Array, metadata: Uint8Array) => string | undefined;

/** Returns the metadata for a payload that was encoded from a value of this schema. */
export function fieldMetadata(schema: AnySchema, body: Uint8Array): Uint8Array | undefined {
  const fields = body.length === 0 ? undefined : sentFieldsOf(schema, decodeViews(body));
  return fields === undefined ? undefined : encode({ fields });
}

/** Returns the check of a message type's handler. It leaves a malformed message to that handler. */
export function fieldCheck({ schema, retiredFields }: MessageDefinition): FieldCheck {
  return (body, metadata) => {
    const sent = tryDecode(metadata);
    if (!isPlain(sent) || typeof sent.fields !== "string") return undefined;
    return lostFieldReason({ schema, retiredFields }, tryDecode(body), sent.fields);
  };
}
