/**
 * Remembers the idempotency keys of a run's signals, so that a repeat is stored only once.
 *
 * `RunRecord.signalKeys` is one list with up to three entries for each of the latest keys:
 *
 *     <hash>                     the key itself; these come last, the oldest first
 *     <hash>:<claims>            if a gateway's client has sent the signal
 *     =<hash>:<value>/<client>   its value, and the client for whom a handler has sent it
 *
 * Each part is a digest. What release 9 has stored has no entry of the third kind. The entries
 * of an older key move to a row of their own, which is kept for another day.
 *
 * That row is a `Reply` without a reply: it is used only for its expiry.
 */
import { CallError } from "../../../../core/mod.ts";
import {
  checkSameClient,
  claimsDigest,
  differentClaims,
  nestedClientDigest,
  shortDigest,
} from "../../../shared/calls/gateway_client.ts";
import type { RunRecord } from "../state/records.ts";
import { hashOf } from "../state/values.ts";
import { type Call, labelOf } from "./call.ts";

/** The number of keys that a run's own row holds. */
const maxSignalKeys = 256;
const hashLength = 16;
/** The row is rewritten with each signal, so the digests of values and clients are short. */
const digestLength = 8;

/** The idempotency key of a signal, with the digests that a repeat must share. */
export interface SignalKey {
  /** A hash of the signal's name and the key. */
  readonly hash: string;
  readonly value: string;
  readonly claims: string | undefined;
  readonly client: string | undefined;
}

/** Returns the key of the signal that a call sends, if it has one. */
export function signalKeyOf(
  { context }: Call,
  name: string,
  value: unknown,
): SignalKey | undefined {
  const { sessionCall: { idempotencyKey }, metadata, ambient: { depth } } = context;
  if (!idempotencyKey) return undefined;
  return {
    hash: hashOf(name, idempotencyKey).slice(0, hashLength),
    value: shortDigest(value).slice(0, digestLength),
    claims: claimsDigest(metadata, depth),
    client: nestedClientDigest(metadata, depth)?.slice(0, digestLength),
  };
}

/**
 * Returns true if the run has had a signal with this key.
 * @throws if that signal had another value, or its sender was another client or had other claims.
 */
export function hasSignalKey(call: Call, run: RunRecord, key: SignalKey): boolean {
  const { hash } = key;
  const entries = entriesOf(call, run, hash);
  const { claims, value, client } = parseEntries(hash, entries);
  if (claims !== undefined && claims !== key.claims) throw differentClaims(labelOf(call));
  checkSameClient(labelOf(call), client, key.client);
  // Release 9 has recorded no value, and then any value matches.
  if (value === undefined || value === key.value) return entries.length > 0;
  const message = `this idempotencyKey was already used for ${labelOf(call)} with another value`;
  const remedy = "Use a new key for a new signal.";
  throw new CallError("invalid_argument", message, { mayHaveRun: true, remedy });
}

/** Returns the digests that the entries of one key record. */
function parseEntries(
  hash: string,
  entries: readonly string[],
): Record<"claims" | "value" | "client", string | undefined> {
  const textAfter = (prefix: string): string | undefined =>
    entries.find((it) => it.startsWith(prefix))?.slice(prefix.length);
  const [value, client] = textAfter(`=${hash}:`)?.split("/") ?? [];
  return { claims: textAfter(`${hash}:`), value, client };
}

/** Adds a key to a run, which the caller must save. */
export function addSignalKey({ runs }: Call, run: RunRecord, key: SignalKey): void {
  run.signalKeys = withSignalKey(run.signalKeys ?? [], key, (hash, keyEntries) => {
    runs.store.replies.open(rowOf(run, hash), run.id, { keyEntries });
  });
}

/** Returns the entries with a key added. @param moveOut gets each key beyond the limit. */
export function withSignalKey(
  entries: readonly string[],
  { hash, value, claims, client = "" }: SignalKey,
  moveOut: (hash: string, entries: readonly string[]) => void,
): string[] {
  const hashes = entries.filter(isBareHash);
  hashes.push(hash);
  for (const old of hashes.splice(0, hashes.length - maxSignalKeys)) {
    moveOut(old, entries.filter((it) => isEntryOf(old, it)));
  }
  const kept = new Set(hashes);
  const details = entries.filter((it) => !isBareHash(it) && kept.has(hashIn(it)));
  if (claims !== undefined) details.push(`${hash}:${claims}`);
  details.push(`=${hash}:${value}/${client}`);
  return [...details, ...hashes];
}

/** Returns the entries of a key, or none if it is new. */
function entriesOf({ runs }: Call, run: RunRecord, hash: string): readonly string[] {
  const entries = run.signalKeys ?? [];
  if (entries.includes(hash)) return entries.filter((it) => isEntryOf(hash, it));
  // Only a full list can have moved keys out.
  if (entries.length < maxSignalKeys) return [];
  return runs.store.replies.get(rowOf(run, hash))?.keyEntries ?? [];
}

function isBareHash(entry: string): boolean {
  return !entry.includes(":");
}

function isEntryOf(hash: string, entry: string): boolean {
  return hashIn(entry) === hash;
}

function hashIn(entry: string): string {
  const start = entry.startsWith("=") ? 1 : 0;
  return entry.slice(start, start + hashLength);
}

/** A later run under the same id starts without keys. */
function rowOf({ id, startedAt }: RunRecord, hash: string): string {
  return hashOf(id, startedAt, hash);
}
