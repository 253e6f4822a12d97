/**
 * Refuses a write with a field that the table would not store: a misspelled one, or one that belongs
 * to another variant of a union.
 *
 * Three kinds of undeclared field pass: a retired one, one that the schema keeps or derives, and one
 * that the record already has with that value, because a caller may write back what it has read.
 * A timer's input is not checked, since no caller could correct it.
 */
import { encode } from "@mycnet/protocols/codec";
import { CallError, givenFields, type SessionCallContext } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { hasStrippedFields, unknownFieldsOf } from "../../../shared/encoding/unknown_fields.ts";
import { retiredIn } from "../../../shared/fields/gaps.ts";
import {
  type UndeclaredField,
  undeclaredFields,
  withRemovals,
} from "../../../shared/fields/record_fields.ts";
import { Draft } from "../handlers/draft.ts";
import { andThen, type Eventual, type SessionType } from "../handlers/session_type.ts";

type Fields = Record<string, unknown>;

/** Checks the input of `insert` or `put`, given its parsed form. @throws `invalid_argument`. */
export function checkRecord(type: SessionType, draft: Draft, parsed: unknown): Eventual<void> {
  const sent = callOf(draft).unparsedInput;
  if (!hasStrippedFields(sent, parsed)) return;
  const { record } = Draft.subjectOf(draft);
  return check(type, draft, sent, record && decodeState(record.state));
}

/** Checks the input of `update`. @throws `invalid_argument`. */
export function checkChanges(type: SessionType, draft: Draft, stored: Fields): Eventual<void> {
  const sent = callOf(draft).unparsedInput as Fields | undefined;
  if (!sent) return;
  const changes = withRemovals(type.definition.session.state, givenFields(sent), stored);
  return check(type, draft, givenFields({ ...stored, ...changes }), stored);
}

/** @param whole the new record before parsing. */
function check(type: SessionType, draft: Draft, whole: unknown, stored: unknown): Eventual<void> {
  const { session: { state: schema }, retiredFields } = type.definition;
  const { method, unparsedInput } = callOf(draft);
  const undeclared = undeclaredFields(schema, unparsedInput, whole);
  if (undeclared.length === 0) return;
  const isRetired = retiredIn(method!, retiredFields);
  const known = new Set(undeclaredFields(schema, stored, whole).map(identify));
  const added = undeclared.filter((it) => !isRetired(it.path) && !known.has(identify(it)));
  if (added.length === 0) return;
  return andThen(unknownFieldsOf(schema, whole), (stripped) => {
    const lost = added.find((it) => stripped?.includes(it.path.at(-1)!) ?? !it.isInSomeVariant);
    if (lost === undefined) return;
    throw lost.isInSomeVariant ? variantError(type.name, lost) : undeclaredError(type.name, lost);
  });
}

function callOf(draft: Draft): Partial<SessionCallContext> {
  return Draft.subjectOf(draft).call as Partial<SessionCallContext>;
}

function identify({ path, value }: UndeclaredField): string {
  return encode([path, value], "state").toBase64();
}

function undeclaredError(table: string, { path, variants }: UndeclaredField): CallError {
  const names = new Set(variants.flatMap((it) => [...it.fields.keys()]));
  const owner = path.length === 1 ? "its fields" : `the fields of ${path.slice(0, -1).join(".")}`;
  const message = `"${table}" has no field ${JSON.stringify(path.join("."))}; ${owner} are ` +
    [...names].join(", ");
  const remedy =
    "Correct its name, or leave it out. If it has been removed from the schema, list " +
    "it in retiredFields.";
  return new CallError("invalid_argument", message, { remedy });
}

function variantError(table: string, { path }: UndeclaredField): CallError {
  const field = JSON.stringify(path.join("."));
  const message = `"${table}" would lose the field ${field}, because the ` +
    "union's variant or the tuple's position that matches the value does not declare it";
  const remedy = "Send the fields of one variant only, or declare the field in the matching one.";
  return new CallError("invalid_argument", message, { remedy });
}
