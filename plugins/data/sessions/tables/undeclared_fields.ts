/**
 * Refuses a write with a field that the table does not declare, such as a misspelled one.
 *
 * Parsing would silently drop such a field. These undeclared fields are allowed:
 * - a retired field;
 * - a field that the caller's schema declares;
 * - a field that the schema keeps or derives;
 * - a field that the record already has with that value, since a caller may write back what it
 *   read.
 *
 * A timer's input is not checked, since no caller could correct it.
 */
import { encode } from "@mycnet/protocols/codec";
import { CallError, parseValue, type SessionCallContext } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { hasStrippedFields, strippedNameTest } from "../../../shared/records/unknown_fields.ts";
import { retiredIn } from "../../../shared/fields/gaps.ts";
import {
  fieldOfOtherVariant,
  type UndeclaredField,
  undeclaredFields,
} from "../../../shared/fields/record_fields.ts";
import { Declared } from "../../../shared/records/declared.ts";
import type { DraftSubject } from "../handlers/draft.ts";
import type { SessionType } from "../handlers/session_type.ts";

/** Checks the input of `insert` or `put`, given its parsed form. @throws `invalid_argument`. */
export async function checkRecord(
  type: SessionType,
  subject: DraftSubject,
  parsed: unknown,
): Promise<void> {
  // It is undefined for a timer, which passes.
  const sent = callOf(subject).unparsedInput;
  if (!hasStrippedFields(sent, parsed)) return;
  checkVariants(type, sent, parsed);
  const { record } = subject;
  await refuseUndeclared(type, subject, sent, record && decodeState(record.state));
}

/** Checks the input of `update`. @throws `invalid_argument`. */
export async function checkChanges(
  type: SessionType,
  subject: DraftSubject,
  stored: object,
): Promise<void> {
  const sent = callOf(subject).unparsedInput as object | undefined;
  if (sent) await refuseUndeclared(type, subject, { ...stored, ...sent }, stored);
}

/** Checks the result of `update`. @throws `invalid_argument`. */
export function checkUpdateResult(
  type: SessionType,
  subject: DraftSubject,
  before: object,
  after: unknown,
): void {
  const sent = callOf(subject).unparsedInput as object | undefined;
  if (!sent) return;
  const whole = { ...before, ...sent };
  if (hasStrippedFields(whole, after)) checkVariants(type, whole, after);
}

/** @throws if parsing drops a field that only another variant of a union declares. */
function checkVariants(type: SessionType, whole: unknown, parsed: unknown): void {
  const path = fieldOfOtherVariant(type.definition.session.state, whole, parsed);
  if (path === undefined) return;
  const message = `"${type.name}" would lose the field ${JSON.stringify(path.join("."))}: it ` +
    "belongs to another variant of a union, or to another position of a tuple";
  const remedy = "Give the record the fields of one variant only, or declare the field in both.";
  throw new CallError("invalid_argument", message, { remedy });
}

/**
 * Throws for the first field that parsing would lose.
 * @param whole the new record before parsing.
 */
async function refuseUndeclared(
  type: SessionType,
  subject: DraftSubject,
  whole: unknown,
  stored: unknown,
): Promise<void> {
  const { session: { state: schema }, retiredFields } = type.definition;
  const { method, unparsedInput, sessionCall } = callOf(subject);
  const mask = sessionCall?.tableCaller?.mask;
  const isRetired = retiredIn(method!, retiredFields);
  let callersNames: ReadonlySet<string> | undefined;
  let storedFields: ReadonlySet<string> | undefined;
  // The iterator is lazy, so a huge input is refused at its first such field.
  const added = undeclaredFields(schema, unparsedInput, whole).filter((it) => {
    callersNames ??= new Set(
      undeclaredFields(schema, mask && new Declared(mask).pick(whole), whole).map(nameOf),
    );
    storedFields ??= new Set(undeclaredFields(schema, stored, whole).map(pathAndValueOf));
    return !isRetired(it.path) && !callersNames.has(nameOf(it)) &&
      !storedFields.has(pathAndValueOf(it));
  });
  const first = added.next().value;
  if (first === undefined) return;
  // Only parsing shows whether the schema keeps a field that its description lacks.
  const parsed = await parseValue(schema, whole);
  const isStripped = parsed.issues ? () => true : strippedNameTest(whole, parsed.value);
  const isLost = ({ path }: UndeclaredField): boolean => isStripped(path.at(-1)!);
  const lost = isLost(first) ? first : added.find(isLost);
  if (lost !== undefined) throw undeclaredError(type.name, lost);
}

function callOf(subject: DraftSubject): Partial<SessionCallContext> {
  return subject.call as Partial<SessionCallContext>;
}

function nameOf({ path }: UndeclaredField): string {
  return JSON.stringify(path);
}

function pathAndValueOf({ path, value }: UndeclaredField): string {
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
