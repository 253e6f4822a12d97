/**
 * The encoding of session calls. A body has these parts:
 *
 * ```text
 *   0xc1       a marker that MessagePack never uses, so no ordinary call's input starts with it
 *   float 64   only in a pipeline: the number of the previous call, or 0 for the first call
 *   array      [key, client, sequence, acknowledged, extras, input]
 * ```
 *
 * The last two parts are MessagePack. A read of several keys has their list in place of the key.
 * `extras` is nil or an {@linkcode Extras}, and an undefined input is left out.
 *
 * `client` and `sequence` identify the call, so that an owner recognises a retry. `acknowledged`
 * tells it which of the client's stored results are no longer needed.
 */
import { z } from "zod";
import { joinBytes } from "@mycnet/protocols/bytes";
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
/** MessagePack's type byte for a float 64. */
const float64 = 0xcb;
/** The size of a MessagePack float 64, with its type byte. */
const predecessorBytes = 9;
const scratch = new DataView(new ArrayBuffer(8));
const maxIdLength = 256;
const maxChainLength = 1000;
const maxChainEntryLength = 512;

/** What the caller of a table says about its schema and its update. See `TableCaller`. */
const tableCallerSchema = z.lazy(() =>
  z.object({
    digest: z.string().optional(),
    mask: maskSchema().optional(),
    parsed: z.array(z.unknown()).optional(),
    removed: z.array(z.string()).optional(),
    expected: z.string().optional(),
    defaults: z.record(z.string(), z.unknown()).optional(),
    checked: z.string().optional(),
  })
);

/** The fields that most calls lack. */
type Extras = [
  chain: readonly string[],
  idempotencyKey: string | null,
  transaction: string | null,
  version?: number | undefined,
  stateVersion?: number | undefined,
  tableCaller?: unknown,
  isKeyAutomatic?: unknown,
];

/** The most keys that one call reads. */
export const maxBatchKeys = 1000;

/**
 * The result for one key of a batch: `[record]`, `[]` if there is none, or null if it was not read.
 */
export type BatchResult = [] | [unknown] | null;

/** Like {@linkcode BatchResult}, on the host: the encoded record, undefined or null. */
export type EncodedBatchResult = Uint8Array | undefined | null;

/** MessagePack's type bytes for the parts of a batch's answer. */
const nil = Uint8Array.of(0xc0);
const emptyList = Uint8Array.of(0x90);
const listOfOne = Uint8Array.of(0x91);
const list16 = 0xdc;

/** Encodes a list of {@linkcode BatchResult}s, without decoding their records. */
export function encodeBatchResults(results: readonly EncodedBatchResult[]): Uint8Array {
  const parts: Uint8Array[] = [Uint8Array.of(list16, results.length >> 8, results.length & 0xff)];
  for (const result of results) {
    if (result === null) parts.push(nil);
    else if (result === undefined) parts.push(emptyList);
    else parts.push(listOfOne, result);
  }
  return joinBytes(parts);
}

/** The empty _chain_. A call's chain lists the sessions whose handlers led to it. */
export const noChain: readonly string[] = Object.freeze([]);

const noExtras: Extras = [noChain, null, null, undefined, undefined, undefined, undefined];

/** A session call as it arrived. */
export interface DecodedSessionCall {
  readonly call: SessionCall;
  readonly input: unknown;
}

/** Encodes a session call. @throws what `encodeInput` throws for the input. */
export function encodeSessionCall(call: SessionCall, input: unknown): Uint8Array {
  const { key, client, sequence, acknowledged, chain, idempotencyKey, transaction, otherKeys } =
    call;
  const end = endOfExtras(call);
  const hasExtras = chain.length > 0 || end.length > 0 ||
    (idempotencyKey ?? transaction) !== undefined;
  const extras = hasExtras ? [chain, idempotencyKey ?? null, transaction ?? null, ...end] : null;
  // Decoding strips a byte order mark from a long key, and notes that in `isKeyMarked`.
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
    // To save a copy, an outer array is encoded, and the marker overwrites its one-byte header.
    const body = encodeBody([fields], "input");
    body[0] = marker;
    return body;
  } catch (error) {
    encodeInput(input); // Throws with a path that starts at the input.
    throw error;
  }
}

/** Returns the end of `Extras`, without trailing defaults. */
function endOfExtras(call: SessionCall): unknown[] {
  const { version = 1, stateVersion, tableCaller, isKeyAutomatic } = call;
  if (isKeyAutomatic) return [version, stateVersion, tableCaller, true];
  if (tableCaller !== undefined) return [version, stateVersion, tableCaller];
  if (stateVersion !== undefined) return [version, stateVersion];
  return version > 1 ? [version] : [];
}

/** Returns a pipelined copy of an encoded call. @param after the previous call's number, or 0. */
export function withPredecessor(body: Uint8Array, after: number): Uint8Array {
  const longer = new Uint8Array(predecessorBytes + body.length);
  // The float overwrites the copy of the body's marker.
  longer.set(body, predecessorBytes);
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
  return body.subarray(predecessorOf(body) === undefined ? 1 : 1 + predecessorBytes);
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
  if (!areCallNumbers(sequence, acknowledged, after)) return undefined;
  if (extras !== null && !areExtras(extras)) return undefined;
  // By index, because an array pattern would run an iterator for every call.
  const {
    0: chain,
    1: idempotencyKey,
    2: transaction,
    3: version,
    4: stateVersion,
    5: tableCaller,
    6: isKeyAutomatic,
  } = extras ?? noExtras;
  const call: SessionCall = {
    key: storedKeyOf(key),
    client,
    sequence,
    acknowledged,
    chain,
    idempotencyKey: idempotencyKey ?? undefined,
    transaction: transaction ?? undefined,
    ...(Number.isSafeInteger(version) && { version }),
  };
  if (Number.isSafeInteger(stateVersion)) Object.assign(call, { stateVersion });
  if (tableCaller !== undefined) {
    const parsed = parseTableCaller(tableCaller);
    if (parsed.issues !== undefined) return undefined;
    Object.assign(call, { tableCaller: parsed.value });
  }
  if (isKeyAutomatic === true) Object.assign(call, { isKeyAutomatic });
  if (otherKeys !== undefined) Object.assign(call, { otherKeys });
  // The first call of a pipeline has the predecessor 0, which means none.
  if (after !== undefined) Object.assign(call, { after: after || undefined, isPipelined: true });
  if (call.key !== key) Object.assign(call, { isKeyMarked: true });
  return { call, input };
}

function areCallNumbers(
  sequence: number,
  acknowledged: number,
  after: number | undefined,
): boolean {
  if (!Number.isSafeInteger(sequence) || !Number.isSafeInteger(acknowledged)) return false;
  if (sequence < 1 || acknowledged < 0 || acknowledged > sequence) return false;
  return after === undefined || (Number.isSafeInteger(after) && after < sequence);
}

function parseTableCaller(value: unknown): SchemaResult<unknown> {
  const schema = tableCallerSchema._zod.innerType; // `unwrap()` would build it again.
  return parseValue(schema, value) as SchemaResult<unknown>;
}

function areOtherKeys(keys: readonly unknown[]): boolean {
  return keys.length < maxBatchKeys && keys.every((it) => keyProblem(it) === undefined);
}

function isId(value: unknown): value is string {
  return typeof value === "string" && value !== "" && value.length <= maxIdLength;
}

function areExtras(value: unknown): value is Extras {
  if (!Array.isArray(value)) return false;
  const [chain, idempotencyKey, transaction] = value;
  return Array.isArray(chain) && chain.length <= maxChainLength &&
    chain.every((it) => typeof it === "string" && it.length <= maxChainEntryLength) &&
    (idempotencyKey === null || isId(idempotencyKey)) &&
    (transaction === null || isId(transaction));
}
