/**
 * Computes what a table stores for a write.
 *
 * During a deploy, the caller and the host may declare different fields, and a write must not erase
 * those that its caller does not know. So the host's schema parses and validates the input, while
 * the caller's schema decides which stored fields the write replaces. The caller also supplies the
 * values of the fields that only it declares.
 *
 * The _known_ part of a record is what the host's schema keeps of it. The rest are its _unknown_
 * fields. For a `put` that sends only fields of its caller's schema:
 *
 * | a field that               | gets                                                        |
 * |----------------------------|-------------------------------------------------------------|
 * | both schemas declare       | the host's value if parsing changed it, else the caller's   |
 * | only the caller's declares | the caller's value, or is removed if the caller has none    |
 * | only the host's declares   | its stored value, or the host's default if none is stored   |
 * | the host's schema derives  | the newly derived value                                     |
 * | neither schema declares    | its stored value                                            |
 *
 * Say that `{ name: "a", tier: 2, note: "x" }` is stored, only the host declares `tier`, with the
 * default 1, and only the caller declares `note`. The caller puts `{ name: "b", note: "y" }`:
 * 1. The host's schema parses that to `{ name: "b", tier: 1 }`.
 * 2. `withCallersValues` adds `note: "y"`.
 * 3. `withoutHostsDefaults` removes `tier: 1`, which the caller has not sent.
 * 4. `withUnknownFields` adds the stored `tier: 2`, since the write does not replace it.
 *
 * An `update` (`changedRecord`) treats its changed fields in the same way, and keeps the others.
 */
import { isDeepStrictEqual } from "node:util";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  type AnySchema,
  CallError,
  givenFields,
  hasRecordRules,
  inputError,
  isPlain,
  parseValue,
  schemaOfFields,
  type SchemaResult,
} from "../../../../core/mod.ts";
import { type Declared, declaredBy, mapItems } from "../../../shared/records/declared.ts";
import { outputsOf } from "../../../shared/records/item_pairing.ts";
import { knownPart, parseKnown } from "../../../shared/records/known_fields.ts";
import { fillDefaults, itemsOf } from "../../../shared/records/state_defaults.ts";
import {
  hasStrippedFields,
  strippedFields,
  withCopiedFields,
  withUnknownFields,
} from "../../../shared/records/unknown_fields.ts";
import { isZodSchema } from "../../../shared/records/zod_structure.ts";

type Fields = Record<string, unknown>;

/** A write, as the host's schema and the caller's see it. */
export interface Write {
  /** The host's schema. */
  readonly schema: AnySchema;
  /** The record or the changes before parsing. A change to undefined removes its field. */
  readonly sent: unknown;
  /** The fields of the caller's schema. Undefined unless that differs from the host's. */
  readonly declared?: Declared | undefined;
  /** `sent` as that schema parses it. */
  readonly parsedByCaller?: unknown;
}

/**
 * Returns what to store for a whole record.
 * @param parsed `sent` as the host's schema parses it.
 * @param stored the record that it replaces, with its defaults.
 */
export async function replacedRecord(
  write: Write,
  parsed: unknown,
  stored: unknown,
): Promise<unknown> {
  const { schema, sent, declared } = write;
  const incoming = withCallersValues(write, parsed);
  if (stored === undefined) return incoming;
  const known = await knownPart(schema, stored);
  if (declared === undefined) return withUnknownFields(incoming, stored, known);
  const hostInputs = declaredBy(schema, "input");
  const replacedPart = withDerivedFields(declared.pick(stored), known, hostInputs);
  const written = withoutHostsDefaults(incoming, sent, declared, hostInputs);
  const filled = mutableCopy(withUnknownFields(written, stored, replacedPart));
  fillDefaults(schema, filled);
  return filled;
}

/** Returns what to store after some fields have changed. @throws `invalid_argument`. */
export async function changedRecord(write: Write, stored: Fields): Promise<unknown> {
  const { schema, declared } = write;
  const changes = write.sent as Fields;
  const whole = withChanges(stored, changes);
  checkParsable(write, whole);
  const result = await parseKnown(schema, whole);
  const parsed = result.issues === undefined
    ? result.value
    : await parseOnlyChanges(write, stored, result);
  if (!isPlain(parsed)) return parsed;
  const known = await knownPart(schema, stored);
  const after = { ...withUnknownFields(parsed, stored, known) as Fields };

  // The untouched fields keep their stored values. Only a schema other than zod's can derive one
  // from a changed field, and then the derived value stays.
  const mayDerive = !isZodSchema(schema);
  for (const name of Object.keys(stored)) {
    if (Object.hasOwn(changes, name) || !Object.hasOwn(after, name)) continue;
    const isDerived = mayDerive && !isDeepStrictEqual(parsed[name], Object(known)[name]);
    if (!isDerived) after[name] = stored[name];
  }
  // Outside a deploy, the caller and the record have no field that the host does not know.
  if (declared === undefined && known === stored) return after;

  // The changed fields get what a `put` of the whole record would store.
  const wholeWrite = { ...write, sent: whole };
  const restored = withFieldsOfCopiedItems(wholeWrite, parsed, stored, known);
  const asIfPut: Fields = Object(await replacedRecord(wholeWrite, restored, stored));
  for (const name of Object.keys(changes)) {
    if (Object.hasOwn(asIfPut, name)) after[name] = asIfPut[name];
    else delete after[name];
  }
  return after;
}

/**
 * The function of an update may copy an item of a stored list. Parsing strips the unknown fields
 * of that copy, and this puts them back: those unknown to the host, then those unknown to the
 * caller.
 */
function withFieldsOfCopiedItems(
  { sent, declared }: Write,
  parsed: unknown,
  stored: Fields,
  knownToHost: unknown,
): unknown {
  const knownToCaller = declared?.pick(stored) ?? knownToHost;
  const restore = (value: unknown, known: unknown): unknown =>
    hasStrippedFields(sent, value) ? withCopiedFields(sent, value, stored, known) : value;
  const restored = restore(parsed, knownToHost);
  return knownToCaller === knownToHost ? restored : restore(restored, knownToCaller);
}

/** Returns a parsed value. @throws `invalid_argument`. */
export function recordOf(parsed: SchemaResult<unknown>): unknown {
  if (parsed.issues === undefined) return parsed.value;
  throw inputError(parsed.issues, "the record");
}

/** @throws `unavailable` if neither the caller nor the host has parsed a changed field. */
function checkParsable({ schema, sent, declared, parsedByCaller }: Write, whole: Fields): void {
  if (declared === undefined || parsedByCaller !== undefined) return;
  const ofCaller = declared.pick(whole) as Fields;
  const ofHost = declaredBy(schema, "input").pick(ofCaller) as Fields;
  for (const name of Object.keys(givenFields(sent))) {
    const known = Object.hasOwn(ofHost, name) ? { [name]: ofHost[name] } : {};
    const [lacking] = strippedFields({ [name]: ofCaller[name] }, known);
    if (lacking === undefined) continue;
    const message =
      `the host's schema lacks the field "${lacking.name}", and the caller's cannot ` +
      "parse it without the whole record";
    throw new CallError("unavailable", message, { remedy: "Finish the deploy, or use put." });
  }
}

/** A change to undefined removes its field. A stored undefined stays. */
function withChanges(stored: Fields, changes: Fields): Fields {
  const whole = { ...stored, ...changes };
  for (const name of Object.keys(changes)) {
    if (changes[name] === undefined) delete whole[name];
  }
  return whole;
}

/**
 * If the stored record was invalid already, only the changed fields have to be valid.
 * @param refusal the schema's result for the whole changed record.
 * @throws `invalid_argument`.
 */
async function parseOnlyChanges(
  { schema, sent }: Write,
  stored: Fields,
  refusal: SchemaResult<unknown>,
): Promise<unknown> {
  const changes = sent as Fields;
  if (hasRecordRules(schema)) return recordOf(refusal);
  const before = await parseValue(schema, stored);
  if (before.issues === undefined) return recordOf(refusal);
  const schemaOfChanges = schemaOfFields(schema, changes)!;
  const parsed = recordOf(await parseKnown(schemaOfChanges, givenFields(changes)));
  const kept = Object.entries(stored).filter(([name]) => !Object.hasOwn(changes, name));
  return { ...Object.fromEntries(kept), ...parsed as Fields };
}

/**
 * Merges the caller's parsed values into the host's: its defaults, its normalized values and the
 * fields that only it declares. A field that the host's schema takes in but does not output is
 * _consumed_, and stays out.
 */
function withCallersValues(
  { schema, sent, parsedByCaller }: Write,
  parsed: unknown,
): unknown {
  if (parsedByCaller === undefined || isDeepStrictEqual(parsedByCaller, parsed)) return parsed;
  const declared = declaredBy(schema, "input").pick(sent);
  const consumed = new Set(strippedFields(declared, parsed).map((it) => it.name));
  return mergeParsed(parsed, parsedByCaller, sent, consumed);
}

/** Merges one value, given as the host has parsed it, as the caller has, and as it was sent. */
function mergeParsed(
  byHost: unknown,
  byCaller: unknown,
  sent: unknown,
  consumed: ReadonlySet<string>,
): unknown {
  if (isPlain(byHost) && isPlain(byCaller)) {
    const merged = { ...byHost };
    for (const [name, value] of Object.entries(givenFields(byCaller))) {
      if (Object.hasOwn(byHost, name)) {
        merged[name] = mergeParsed(byHost[name], value, Object(sent)[name], consumed);
      } else if (!consumed.has(name)) merged[name] = value;
    }
    return merged;
  }
  const sentItems = itemsOf(sent);
  if (sentItems.length === 0) {
    // The caller's default or normalized value counts unless the host has changed it too.
    const isChangedByHost = sent !== undefined && !isDeepStrictEqual(byHost, sent);
    return isChangedByHost ? byHost : byCaller;
  }
  // The items of a list are merged by position, so only if neither schema has moved them.
  const callersItems = itemsOf(byCaller);
  if (callersItems.length !== itemsOf(byHost).length || !isInPlace(byHost, sentItems)) {
    return byHost;
  }
  if (!isInPlace(byCaller, sentItems)) return byCaller;
  return mapItems(byHost, (it, at) => mergeParsed(it, callersItems[at], sentItems[at], consumed));
}

/** False if a schema has moved the items of a list. */
function isInPlace(parsed: unknown, sent: readonly unknown[]): boolean {
  const items = itemsOf(parsed);
  return outputsOf(sent, items) === items;
}

/**
 * Removes the host's defaults of fields unknown to the caller, which would replace stored values.
 */
function withoutHostsDefaults(
  value: unknown,
  sent: unknown,
  caller: Declared,
  host: Declared,
): unknown {
  if (typeof value !== "object") return value;
  if (!isPlain(value)) {
    const items = itemsOf(sent);
    return mapItems(
      value,
      (it, at) => withoutHostsDefaults(it, items[at], caller.items, host.items),
    );
  }
  const fieldOfCaller = caller.fieldsOf(value);
  const fieldOfHost = host.fieldsOf(value);
  const kept: Fields = {};
  for (const [name, field] of Object.entries(value)) {
    const given = Object(sent)[name];
    const ofCaller = fieldOfCaller(name);
    const ofHost = fieldOfHost(name);
    const isHostsDefault = ofHost && !ofCaller && given === undefined;
    if (isHostsDefault) continue;
    kept[name] = ofCaller && ofHost ? withoutHostsDefaults(field, given, ofCaller, ofHost) : field;
  }
  return kept;
}

/** Adds the top-level fields that the host's schema derives to those that a write replaces. */
function withDerivedFields(replaced: unknown, known: unknown, hostInputs: Declared): unknown {
  if (!isPlain(replaced) || !isPlain(known)) return replaced;
  const inputField = hostInputs.fieldsOf(known);
  const derived = Object.entries(known).filter(([name]) => inputField(name) === undefined);
  return { ...replaced, ...Object.fromEntries(derived) };
}

/** Copies a parsed value, which its schema may have frozen. */
function mutableCopy(value: unknown): unknown {
  return decode(encode(value, "state"));
}
