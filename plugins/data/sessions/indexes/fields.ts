/**
 * Implements the option `fields` of a query, which returns only some top-level fields of states.
 */
import { encode } from "@mycnet/protocols/codec";
import {
  didYouMean,
  followPath,
  invalidOption,
  isPlain,
  type SessionDefinition,
  type SessionEntry,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import { entryOf } from "../requests/listing.ts";
import { hasIndependentDefaults } from "../../../shared/records/state_defaults.ts";

/** The most names in the option `fields`. */
export const maxFields = 256;

/** The top-level fields of each type's states, or undefined if they may have any. */
const declared = new WeakMap<SessionDefinition, readonly string[] | undefined>();

/** @throws `invalid_argument` for a field that no state can have, such as a misspelled one. */
export function checkFields(definition: SessionDefinition, fields: readonly string[]): void {
  const names = declared.getOrInsertComputed(definition, declaredFields);
  if (names === undefined) return;
  const stray = fields.find((it) => !names.includes(it));
  if (stray === undefined) return;
  const problem = `"${definition.name}" has no field ${JSON.stringify(stray)}` +
    `${didYouMean(stray, names)}; its top-level fields are ${names.join(", ")}`;
  throw invalidOption("fields", problem);
}

function declaredFields({ session }: SessionDefinition): readonly string[] | undefined {
  // If the schema rules out a name that it does not declare, it rules out all such names.
  const [{ schemas, siblings }] = followPath(session.state, "output", "");
  return schemas.length === 0 ? [...new Set(siblings)] : undefined;
}

/** Returns the fields that hosts have to send, or undefined if defaults need the whole state. */
export function fieldsToAsk(
  definition: SessionDefinition,
  fields: readonly string[] | undefined,
): readonly string[] | undefined {
  return fields && hasIndependentDefaults(definition.session.state) ? [...fields] : undefined;
}

/** Returns an encoded state with only the given fields. */
export function cutState(state: Uint8Array, fields: readonly string[]): Uint8Array {
  return encode(fields.length === 0 ? {} : pick(decodeState(state), fields));
}

/** Returns a session as a program sees it. Its host may have sent more fields than were chosen. */
export function entryWith(
  definition: SessionDefinition,
  session: ListedSession,
  fields: readonly string[] | undefined,
): SessionEntry<unknown> {
  const entry = entryOf(definition, session);
  return fields === undefined ? entry : { ...entry, state: pick(entry.state, fields) };
}

function pick(state: unknown, fields: readonly string[]): object {
  if (!isPlain(state)) return {};
  const present = fields.filter((it) => Object.hasOwn(state, it));
  return Object.fromEntries(present.map((it) => [it, state[it]]));
}
