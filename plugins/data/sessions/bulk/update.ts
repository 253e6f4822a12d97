/** Runs the callback of `updateMany`, and catches the mistakes of a script that has no type check. */
import { sameBytes } from "@mycnet/protocols/bytes";
import { decode, encodeShared } from "@mycnet/protocols/codec";
import {
  copyOf,
  isPlain,
  isTable,
  type SessionBulk,
  type SessionDefinition,
} from "../../../../core/mod.ts";
import { unknownFieldsOf } from "../../../shared/encoding/unknown_fields.ts";
import { retiredIn } from "../../../shared/fields/gaps.ts";
import { hasTransforms, parseEdited } from "../../../shared/records/stored_values.ts";
import { parseKnown, withUnretiredFields } from "../../../shared/records/unknown_parts.ts";
import type { PlannedWrite } from "./writer.ts";

/** Returns the bytes of a state. */
export function encodeState(state: unknown): Uint8Array {
  return copyOf(encodeShared(state, "state"));
}

/** Returns `SessionWrite.parsed`. The host reports an invalid state. */
export async function parsedForHost(
  definition: SessionDefinition,
  state: Uint8Array,
  before?: Uint8Array,
): Promise<Uint8Array | undefined> {
  const schema = definition.session.state;
  if (!isTable(definition) || !hasTransforms(schema)) return undefined;
  const basis = { stored: before && decode(before) };
  const result = await parseKnown(schema, decode(state), (it) => parseEdited(schema, it, basis));
  return result.issues === undefined ? encodeState(result.value) : undefined;
}

/** Returns the write for a session, or undefined if `update` leaves it as it is. */
export async function planUpdate(
  definition: SessionDefinition,
  update: Parameters<SessionBulk["updateMany"]>[1],
  key: string,
  state: unknown,
): Promise<PlannedWrite | undefined> {
  const { state: schema, stateVersion = 1 } = definition.session;
  const before = encodeState(state);
  const session = { key, state };
  const result = await update(state, session);
  const isRetired = retiredIn("update", definition.retiredFields);
  const after = encodeState(
    isTable(definition)
      ? await withUnretiredFields(schema, session.state, decode(before), isRetired)
      : session.state,
  );
  if (sameBytes(before, after)) {
    if (!isCopyOf(session.state, result)) return undefined;
    return { key, reason: "update returned a copy; change the state in place instead" };
  }
  const unknown = await unknownFieldsOf(schema, session.state);
  // Fields of another version stay. Of an invalid state, nobody can tell which those are.
  const stored = unknown?.length ? await unknownFieldsOf(schema, decode(before)) : undefined;
  const added = stored && unknown?.find((it) => !stored.includes(it));
  if (added !== undefined) return { key, reason: `the schema has no field "${added}"` };
  return {
    key,
    stateVersion,
    state: after,
    parsed: await parsedForHost(definition, after, before),
  };
}

function isCopyOf(state: unknown, result: unknown): boolean {
  if (result === state || !isPlain(state) || !isPlain(result)) return false;
  return Object.keys(state).every((it) => it in result);
}
