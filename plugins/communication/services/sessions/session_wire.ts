/**
 * Session calls on the wire.
 *
 * The body is the byte 0xc1 and then the MessagePack array
 * `[key, client, sequence, acknowledged, extras, input]`. `extras` is nil or
 * `[chain, idempotencyKey, transaction, version?, stateVersion?, tableCaller?]`, and an undefined input is left
 * out. A read of several keys has their list in place of the key. MessagePack
 * never uses 0xc1, so no input of an ordinary call can be mistaken for a session call. A call that
 * is sent ahead of its turn has `after` as a MessagePack float 64 between the marker and the array.
 * The first call of a pipeline has 0 there.
 */
import { z } from "zod";
import {
  keyProblem,
  parseValue,
  type SchemaResult,
  type SessionCall,
  storedKeyOf,
} from "../../../../core/mod.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import { maskSchema } from "../../../shared/records/field_mask.ts";
import { encodeBody, encodeInput } from "../wire.ts";

const marker = 0xc1;
const float64 = 0xcb;
const scratch = new DataView(new ArrayBuffer(8));
const maxIdLength = 256;
const maxChainLength = 1000;
const maxChainEntryLength = 512;

const tableCallerSchema = z.lazy(() =>
  z.object({
    digest: z.string().optional(),
    mask: maskSchema().optional(),
    parsed: z.array(z.unknown()).optional(),
    isEdit: z.boolean().optional(),
    removed: z.array(z.string()).optional(),
    expected: z.string().optional(),
    defaults: z.record(z.string(), z.unknown()).optional(),
    checked: z.string().optional(),
  })
);

/** The most keys that one call reads. */
export const maxBatchKeys = 1000;

/** For one key of a batch: its result in a list, which is empty for undefined, or null if it has none. */
export type BatchResult = [] | [unknown] | null;

/** The chain of a call that no session made. */
export const noChain: readonly string[] = Object.freeze([]);

/** A session call as it arrived. */
export interface DecodedSessionCall {
  readonly call: SessionCall;
  readonly input: unknown;
}

/** Encodes a session call. @throws what `encodeInput` throws for the input. */
export function encodeSessionCall(call: SessionCall, input: unknown): Uint8Array {
  const { key, client, sequence, acknowledged, chain, idempotencyKey, transaction, otherKeys } =
    call;
  const version = versionsOf(call);
  const extras =
    chain.length + version.length === 0 && (idempotencyKey ?? transaction) === undefined
      ? null
      : [chain, idempotencyKey ?? null, transaction ?? null, ...version];
  const sentKey = call.isKeyMarked ? `\ufeff${key}` : key;
  const fields: unknown[] = [
    otherKeys ? [sentKey, ...otherKeys] : sentKey,
    client,
    sequence,
    acknowledged,
    extras,
  ];
  if (input !== undefined) fields.push(input);
  try {
    // The header of the outer array is one byte, which the marker replaces.
    const body = encodeBody([fields], "input");
    body[0] = marker;
    return body;
  } catch (error) {
    encodeInput(input); // Throws with a path that starts at the input.
    throw error;
  }
}

function versionsOf({ version = 1, stateVersion, tableCaller }: SessionCall): unknown[] {
  if (tableCaller !== undefined) return [version, stateVersion, tableCaller];
  if (stateVersion !== undefined) return [version, stateVersion];
  return version > 1 ? [version] : [];
}

/** Returns a copy of an encoded call with `SessionCall.isPipelined`, and `after` unless 0. */
export function withPredecessor(body: Uint8Array, after: number): Uint8Array {
  const longer = new Uint8Array(9 + body.length);
  longer.set(body, 9);
  longer[0] = marker;
  longer[1] = float64;
  scratch.setFloat64(0, after);
  for (let at = 0; at < 8; at++) longer[2 + at] = scratch.getUint8(at);
  return longer;
}

function predecessorOf(body: Uint8Array): number | undefined {
  if (body[1] !== float64) return undefined;
  for (let at = 0; at < 8; at++) scratch.setUint8(at, body[2 + at]);
  return scratch.getFloat64(0);
}

/** Returns true if a body claims to be a session call. */
export function isSessionCall(body: Uint8Array): boolean {
  return body[0] === marker;
}

/** Returns the part of a session call that is MessagePack. */
export function fieldsOfSessionCall(body: Uint8Array): Uint8Array {
  return body.subarray(predecessorOf(body) === undefined ? 1 : 10);
}

/** Decodes and validates a session call. Returns undefined if it is malformed. */
export function decodeSessionCall(body: Uint8Array): DecodedSessionCall | undefined {
  const after = predecessorOf(body);
  const fields = tryDecode(fieldsOfSessionCall(body));
  if (!Array.isArray(fields)) return undefined;
  const [keys, client, sequence, acknowledged, extras, input] = fields;
  const otherKeys: unknown[] | undefined = Array.isArray(keys) ? keys.slice(1) : undefined;
  const key = otherKeys === undefined ? keys : keys[0];
  if (otherKeys !== undefined && !areOtherKeys(otherKeys)) return undefined;
  if (keyProblem(key) !== undefined || !isId(client)) return undefined;
  if (!Number.isSafeInteger(sequence) || !Number.isSafeInteger(acknowledged)) return undefined;
  if (sequence < 1 || acknowledged < 0 || acknowledged > sequence) return undefined;
  if (after !== undefined && !(Number.isSafeInteger(after) && after < sequence)) return undefined;
  if (extras !== null && !areExtras(extras)) return undefined;
  const call: SessionCall = {
    key: storedKeyOf(key),
    client,
    sequence,
    acknowledged,
    chain: extras?.[0] ?? noChain,
    idempotencyKey: extras?.[1] ?? undefined,
    transaction: extras?.[2] ?? undefined,
    ...(Number.isSafeInteger(extras?.[3]) && { version: extras![3] }),
  };
  if (Number.isSafeInteger(extras?.[4])) Object.assign(call, { stateVersion: extras![4] });
  if (extras?.[5] !== undefined) {
    const parsed = parseValue(tableCallerSchema._zod.innerType, extras[5]) as SchemaResult<unknown>;
    if (parsed.issues !== undefined) return undefined;
    Object.assign(call, { tableCaller: parsed.value });
  }
  if (otherKeys !== undefined) Object.assign(call, { otherKeys });
  if (after !== undefined) Object.assign(call, { after: after || undefined, isPipelined: true });
  if (call.key !== key) Object.assign(call, { isKeyMarked: true });
  return { call, input };
}

function areOtherKeys(keys: readonly unknown[]): boolean {
  return keys.length < maxBatchKeys && keys.every((it) => keyProblem(it) === undefined);
}

function isId(value: unknown): value is string {
  return typeof value === "string" && value !== "" && value.length <= maxIdLength;
}

function areExtras(
  value: unknown,
): value is [string[], string | null, string | null, number?, number?, unknown?] {
  if (!Array.isArray(value)) return false;
  const [chain, idempotencyKey, transaction] = value;
  return Array.isArray(chain) && chain.length <= maxChainLength &&
    chain.every((it) => typeof it === "string" && it.length <= maxChainEntryLength) &&
    (idempotencyKey === null || isId(idempotencyKey)) &&
    (transaction === null || isId(transaction));
}
