/**
 * Validates the affinity and fencing epoch of a call or message before it is sent, for any
 * destination. A frame's field has room for 64 bytes, so it gets the digest of a longer affinity,
 * which itself travels in the metadata.
 */
import { Buffer } from "node:buffer";
import { hash } from "node:crypto";
import { decode, encode } from "@mycnet/protocols/codec";
import { fieldLimits, type MessageFields } from "@mycnet/protocols/frame";
import { MycnetError } from "../../../core/mod.ts";
import { tryDecode } from "../encoding/decoding.ts";
import { checkWellFormed } from "../encoding/well_formed.ts";

/** In characters, like the name of a lock, whose table is the affinity of its fence. */
const maxAffinityLength = 256;
const digestMark = "\u0001";

/** The metadata key of a long affinity. */
export const longAffinityKey = "mycnet.affinity";

/** The fields of a frame that carry an affinity. Their metadata is an encoded map. */
type AffinityFields = Pick<MessageFields, "affinityKey" | "metadata">;

/** True if an affinity travels in the metadata. */
export function isLongAffinity(affinity: string | undefined): affinity is string {
  return affinity !== undefined && Buffer.byteLength(affinity) > fieldLimits.key;
}

/** Returns fields whose affinity fits into a frame. */
export function fitAffinity<Fields extends AffinityFields>(fields: Fields): Fields {
  const { affinityKey: affinity, metadata } = fields;
  if (!isLongAffinity(affinity)) return fields;
  const entries = { ...metadata && decode(metadata) as object, [longAffinityKey]: affinity };
  return { ...fields, affinityKey: digestOf(affinity), metadata: encode(entries) };
}

/** Returns the affinity of a received call or message. */
export function affinityOf({ affinityKey, metadata }: AffinityFields): string | undefined {
  if (metadata === undefined || !affinityKey?.startsWith(digestMark)) return affinityKey;
  const whole: unknown = Object(tryDecode(metadata))[longAffinityKey];
  const isValid = typeof whole === "string" && whole.length <= maxAffinityLength;
  return isValid && digestOf(whole) === affinityKey ? whole : affinityKey;
}

function digestOf(affinity: string): string {
  return digestMark + hash("sha256", affinity, "base64url");
}

/** @throws {MycnetError} `invalid_argument` for an affinity or an epoch beyond its limit. */
export function checkRelation(
  { affinity, fencingEpoch }: { readonly affinity?: string; readonly fencingEpoch?: number },
): void {
  if (affinity !== undefined) {
    checkWellFormed("affinity", affinity);
    if (typeof affinity !== "string" || affinity === "" || affinity.length > maxAffinityLength) {
      const message = `affinity: must be a string of 1 to ${maxAffinityLength} characters`;
      throw new MycnetError("invalid_argument", message);
    }
  }
  if (fencingEpoch === undefined || (Number.isSafeInteger(fencingEpoch) && fencingEpoch >= 0)) {
    return;
  }
  const message = `fencingEpoch is ${fencingEpoch}; it must be an integer from 0 to 2^53 - 1`;
  throw new MycnetError("invalid_argument", message);
}
