/**
 * Remembers the idempotency keys of a run's latest signals, so that a repeat is stored only once.
 *
 * `RunRecord.signalKeys` is one list with two kinds of entry. First come those of the form
 * `<hash>:<claims>`, for signals from a gateway's clients. Then come the bare hashes of all keys,
 * the oldest first.
 */
import { claimsDigest, differentClaims } from "../../../shared/calls/gateway_client.ts";
import type { RunRecord } from "../state/records.ts";
import { hashOf } from "../state/values.ts";
import { type Call, labelOf } from "./call.ts";

/** The number of a run's latest signals whose idempotency keys are remembered. */
const maxSignalKeys = 256;

/** The idempotency key of a signal. */
export interface SignalKey {
  /** A hash of the signal's name and the key. */
  readonly hash: string;
  /** A digest of the sender's claims, if it is a client of a gateway. */
  readonly claims: string | undefined;
}

/** Returns the key of the signal that a call sends, if it has one. */
export function signalKeyOf({ context }: Call, name: string): SignalKey | undefined {
  const { idempotencyKey } = context.sessionCall;
  if (!idempotencyKey) return undefined;
  const hash = hashOf(name, idempotencyKey).slice(0, 16);
  return { hash, claims: claimsDigest(context.metadata, context.ambient.depth) };
}

/**
 * Returns true if the run has had a signal with this key.
 * @throws if that signal's sender had other claims.
 */
export function hasSignalKey(call: Call, run: RunRecord, { hash, claims }: SignalKey): boolean {
  const entries = run.signalKeys ?? [];
  const recorded = entries.find((it) => it.startsWith(`${hash}:`));
  if (recorded !== undefined && recorded !== `${hash}:${claims}`) {
    throw differentClaims(labelOf(call));
  }
  return entries.includes(hash);
}

/** Returns the entries with a key added, and without the oldest beyond the limit. */
export function withSignalKey(entries: readonly string[], { hash, claims }: SignalKey): string[] {
  const hashes = entries.filter((it) => !it.includes(":"));
  hashes.push(hash);
  const dropped = hashes.splice(0, hashes.length - maxSignalKeys);
  const claimEntries = entries
    .filter((it) => it.includes(":"))
    .filter((it) => !dropped.some((old) => it.startsWith(`${old}:`)));
  if (claims !== undefined) claimEntries.push(`${hash}:${claims}`);
  return [...claimEntries, ...hashes];
}
