/**
 * The handlers of the methods that every table has: `get`, `insert`, `put`, `update` and `delete`.
 *
 * During a deploy, the caller and the host may have different schemas. The host stores and returns
 * whole records, and the call's `TableCaller` says which fields the caller knows.
 *
 * They may also differ in `stateVersion`, which numbers a record's layout. An older caller sends
 * records in its own layout, and `migrate` converts them. Nothing converts the other way, so that
 * caller can read and update only the records that are still stored in its layout.
 *
 * So `put` and `update` serve a caller with the host's layout, and `putOlder` and `updateOlder`
 * an older one. In both, `declared` is set if the caller has other fields than the host. records.ts
 * decides which stored fields a write then keeps.
 */
import { isDeepStrictEqual } from "node:util";
import { sameBytes } from "@mycnet/protocols/bytes";
import { encode } from "@mycnet/protocols/codec";
import type { SessionRecord } from "@mycnet/protocols/sessions";
import {
  CallError,
  givenFields,
  isPlain,
  noRecord,
  recordChanged,
  type RecordToCheck,
  schemaOfFields,
  type SessionCallContext,
  type TableCaller,
  type TableMethodName,
} from "../../../../core/mod.ts";
import { EncodedResult } from "../../../shared/encoding/encoded_result.ts";
import { decodeState, sendableState } from "../../../shared/encoding/stored_state.ts";
import { excludesNull, withRemovals } from "../../../shared/fields/record_fields.ts";
import { Declared } from "../../../shared/records/declared.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";
import { addMissingFields, fillDefaults } from "../../../shared/records/state_defaults.ts";
import { parseKnown, recordDigest, visibleRecord } from "../../../shared/records/known_fields.ts";
import { checkStorable } from "../../../shared/records/storable.ts";
import { withStoredFields, withUnknownFields } from "../../../shared/records/unknown_fields.ts";
import {
  encodeState,
  type Invocation,
  type Outcome,
  type SessionType,
  type StandardHandler,
} from "../handlers/session_type.ts";
import { changedRecord, recordOf, replacedRecord, type Write } from "./records.ts";
import { checkChanges, checkRecord, checkUpdateResult } from "./undeclared_fields.ts";

type Fields = Record<string, unknown>;

/** The handlers. The input of a caller with another schema has not been parsed. */
export const tableHandlers: Record<TableMethodName, StandardHandler> = {
  async get(type, invocation) {
    const record = liveRecord(type, invocation);
    const stateVersion = stateVersionOfCaller(type, invocation);
    if (record === undefined) return { result: undefined, state: undefined };
    // The reads of one batch share a budget of bytes.
    const room = invocation.call.sessionCall?.room;
    if (room !== undefined) {
      room.bytes -= record.state.length;
      if (room.bytes < 0) throw new CallError("too_large", "the answer is full");
    }
    const state = await stateInLayout(type, invocation.key, record, stateVersion);
    const result = takesWholeRecord(type, invocation)
      ? new EncodedResult(sendableState(state))
      : resultOf(type, invocation, decodeState(state));
    return outcomeOf(type, invocation, { result, state: undefined });
  },

  async insert(type, invocation) {
    if (liveRecord(type, invocation) === undefined) return await put(type, invocation);
    const message = `"${type.name}" already has a record ${JSON.stringify(invocation.key)}`;
    throw new CallError("conflict", message, { remedy: "Use put to replace it." });
  },

  put,
  update,

  delete(type, invocation) {
    const { record, effects } = invocation;
    effects.deleted = record !== undefined;
    const result = liveRecord(type, invocation) !== undefined;
    return Promise.resolve({ result, state: record?.state });
  },
};

/** Returns the stored record, unless its life has ended and its deletion is only pending. */
function liveRecord(type: SessionType, invocation: Invocation): SessionRecord | undefined {
  return type.hasExpired(invocation) ? undefined : invocation.record;
}

function callerOf({ call }: Invocation): TableCaller {
  return call.sessionCall?.tableCaller ?? {};
}

/** Returns an outcome that stores its state only if something has changed. */
function outcomeOf(type: SessionType, invocation: Invocation, outcome: Outcome): Outcome {
  const { record, effects } = invocation;
  const { result, state } = outcome;
  if (record?.stateVersion !== type.stateVersion) return outcome;
  // A timer that runs the method has to be removed or set again.
  if (effects.timers !== record.timers) return { result, state: state ?? record.state };
  const isSame = state !== undefined && sameBytes(state, record.state);
  return isSame && !type.hasExpired(invocation) ? { result, state: undefined } : outcome;
}

function writeOf(type: SessionType, invocation: Invocation, sent: unknown): Write {
  const { mask, parsed } = callerOf(invocation);
  // An empty `parsed` says that the caller's parsing has left the input as it is.
  const parsedByCaller = parsed && (parsed.length === 0 ? sent : parsed[0]);
  return {
    schema: type.definition.session.state,
    sent,
    declared: mask && new Declared(mask),
    parsedByCaller,
  };
}

/** True if the caller gets whole records, since it picks the fields of its schema itself. */
function takesWholeRecord(type: SessionType, invocation: Invocation): boolean {
  if (invocation.call.sessionCall?.hidesRecord) return false;
  return callerOf(invocation).digest !== undefined ||
    stateVersionOfCaller(type, invocation) < type.stateVersion;
}

/** Returns a record as the caller may see it. This may change `record`. */
function resultOf(type: SessionType, invocation: Invocation, record: unknown): unknown {
  if (takesWholeRecord(type, invocation)) return record;
  const { sessionCall } = invocation.call;
  // The caller may write the record, but not read it.
  if (sessionCall?.hidesRecord) return {};
  // The function of an update runs in a transaction, and may copy the items of a list.
  const keepsItems = invocation.method.name === "get" && sessionCall?.transaction !== undefined;
  return visibleRecord(type.definition.session.state, record, keepsItems);
}

async function update(type: SessionType, invocation: Invocation): Promise<Outcome> {
  const { key, input } = invocation;
  const record = liveRecord(type, invocation);
  const stateVersion = stateVersionOfCaller(type, invocation);
  if (record === undefined) throw noRecord(type.name, key);
  const before = decodeState(await stateInLayout(type, key, record, stateVersion));
  if (!isPlain(before)) throw hasNoFields(type, key);
  checkExpected(type, invocation, before);
  requireCallersCheck(type, invocation, record, before);
  const { defaults, removed = [], parsed } = callerOf(invocation);
  const hasCallersDefaults = addMissingFields(before, defaults);
  if (stateVersion < type.stateVersion) return await updateOlder(type, invocation, before);

  const schema = type.definition.session.state;
  const hasHostsDefaults = fillDefaults(schema, before);
  // A caller that has parsed its changes has also decided what each null means.
  const given = givenFields(input);
  const resolved = { ...parsed === undefined ? withRemovals(schema, given, before) : given };
  for (const name of removed) resolved[name] = undefined;
  await checkChanges(type, invocation, before);
  const after = await changedRecord(writeOf(type, invocation, resolved), before);
  checkNullsKept(type, resolved, Object(after));
  checkUpdateResult(type, invocation, before, after);
  checkAuthorized(type, invocation, resolved, after);

  const visible = resultOf(type, invocation, after);
  const state = encodeState(after);
  const result = visible === after ? new EncodedResult(state) : visible;
  const isAsStored = !type.isOlder(record) && !hasCallersDefaults && !hasHostsDefaults;
  const decoded = { before: isAsStored ? before : undefined, after };
  return outcomeOf(type, invocation, { result, state, decoded });
}

/** Changes a record in its older layout, and stores it in the host's. */
async function updateOlder(
  type: SessionType,
  invocation: Invocation,
  before: Fields,
): Promise<Outcome> {
  const changes = invocation.input;
  const { declared, parsedByCaller } = writeOf(type, invocation, changes);
  if (parsedByCaller === undefined) checkNoNewNull(type, before, givenFields(changes));
  const changed = { ...before, ...givenFields(parsedByCaller ?? changes) };
  for (const name of callerOf(invocation).removed ?? []) delete changed[name];
  const after = declared ? withUnknownFields(changed, before, declared.pick(before)) : changed;
  const { parsed } = await convert(type, invocation, after);
  return { result: resultOf(type, invocation, after), state: encodeState(parsed) };
}

/** @throws `conflict` if the record is not the one that an update's changes were computed from. */
function checkExpected(type: SessionType, invocation: Invocation, before: Fields): void {
  const { expected } = callerOf(invocation);
  if (expected === undefined) return;
  if (expected === recordDigest(resultOf(type, invocation, structuredClone(before)))) return;
  const message =
    `the record ${JSON.stringify(invocation.key)} of "${type.name}" keeps changing while ` +
    "the function of update runs";
  const remedy = "Raise the timeout, or change a busy record in a method.";
  throw new CallError("conflict", message, { remedy, details: recordChanged });
}

/**
 * A caller's schema may have rules across fields that the host cannot run. Unless the caller has
 * checked its update against this version of the record, this throws a `conflict` with the record,
 * so that the caller can check it and retry.
 */
function requireCallersCheck(
  type: SessionType,
  invocation: Invocation,
  record: SessionRecord,
  before: Fields,
): void {
  const { checked, digest: schemaDigest } = callerOf(invocation);
  const isSameSchema = schemaDigest === fingerprintOf(type.definition.session.state).digest;
  if (checked === undefined || isSameSchema) return;
  const digest = recordDigest(record.state);
  if (checked === digest) return;
  const message = `the host of "${type.name}" has another schema, so the caller has to check ` +
    "this update against the whole record";
  if (invocation.call.sessionCall?.hidesRecord) {
    const remedy = "Finish the deploy, or use put.";
    throw new CallError("unavailable", `${message}, which it may not read`, { remedy });
  }
  const details: RecordToCheck = { recordToCheck: encode(before, "state"), digest };
  throw new CallError("conflict", message, { details });
}

/** Returns the caller's `stateVersion`. @throws `unavailable` if it is newer than this host's. */
function stateVersionOfCaller(type: SessionType, invocation: Invocation): number {
  const stateVersion = invocation.call.sessionCall?.stateVersion ?? type.stateVersion;
  if (stateVersion <= type.stateVersion) return stateVersion;
  const message = `the caller has state version ${stateVersion} of "${type.name}", but its host ` +
    `has version ${type.stateVersion}`;
  throw new CallError("unavailable", message, { remedy: "Deploy the newer code on a host." });
}

/** Returns a record's state in the layout of `stateVersion`. @throws `unavailable` if it has another. */
async function stateInLayout(
  type: SessionType,
  key: string,
  record: SessionRecord,
  stateVersion: number,
): Promise<Uint8Array> {
  if (record.stateVersion === stateVersion) return record.state;
  const isMigratable = stateVersion === type.stateVersion && type.isOlder(record);
  if (isMigratable) return (await type.migrate(key, record)).state;
  const message = `the record ${JSON.stringify(key)} of "${type.name}" has state version ` +
    `${record.stateVersion}, but this program has version ${stateVersion}`;
  throw new CallError("unavailable", message, { remedy: "Finish the deploy." });
}

/** Stores a whole record, which is in the caller's layout. */
async function put(type: SessionType, invocation: Invocation): Promise<Outcome> {
  if (stateVersionOfCaller(type, invocation) < type.stateVersion) {
    const state = encodeState(await putOlder(type, invocation));
    return outcomeOf(type, invocation, { result: undefined, state });
  }
  const given = invocation.input;
  const write = writeOf(type, invocation, given);
  const { schema, declared } = write;
  const parsing = declared === undefined ? checkStorable(schema, given) : parseKnown(schema, given);
  const parsed = recordOf(await parsing);
  await checkRecord(type, invocation, parsed);
  const stored = await replacedState(type, invocation);
  const hasNewDefaults = fillDefaults(schema, stored);
  const after = await replacedRecord(write, parsed, stored);
  const isAsStored = !hasNewDefaults && invocation.record?.stateVersion === type.stateVersion;
  const decoded = { before: isAsStored ? stored : undefined, after };
  return outcomeOf(type, invocation, { result: undefined, state: encodeState(after), decoded });
}

/** True for a gateway client's own call, and false for one that a handler makes on its behalf. */
function isFromGateway(invocation: Invocation): boolean {
  const call = invocation.call as Partial<SessionCallContext>;
  return call.ambient?.depth === 0 && call.metadata?.client !== undefined;
}

/** Returns what a `put` of a caller with an older layout stores. */
async function putOlder(type: SessionType, invocation: Invocation): Promise<unknown> {
  const given = invocation.input;
  const record = liveRecord(type, invocation);
  const { schema, declared, parsedByCaller = given } = writeOf(type, invocation, given);
  if (record?.stateVersion === stateVersionOfCaller(type, invocation)) {
    const stored = decodeState(record.state);
    const whole = declared
      ? withUnknownFields(parsedByCaller, stored, declared.pick(stored))
      : given;
    return (await convert(type, invocation, whole)).parsed;
  }
  const { migrated, parsed } = await convert(type, invocation, parsedByCaller);
  const stored = await replacedState(type, invocation);
  fillDefaults(schema, stored);
  return await replacedRecord({ schema, sent: migrated, declared }, parsed, stored);
}

/** Converts a record from the caller's layout. @throws `invalid_argument`. */
async function convert(
  type: SessionType,
  invocation: Invocation,
  record: unknown,
): Promise<{ migrated: unknown; parsed: unknown }> {
  const schema = type.definition.session.state;
  // Without the caller's schema, nothing has stripped the undeclared fields of its input.
  const isParsed = callerOf(invocation).parsed !== undefined;
  const { record: before } = invocation;
  const unchanged = invocation.method.name === "update" ? decodeState(before!.state) : undefined;
  // The source of the unknown fields that may stay: the whole input if the caller has parsed it,
  // and otherwise only the record that an update changes.
  const stored = isParsed ? record : unchanged;
  const migrated = await type.convert(
    structuredClone(record),
    stateVersionOfCaller(type, invocation),
  );
  const parsed = recordOf(await parseKnown(schema, migrated));
  // As in a migration of the stored record, the unknown fields that `migrate` passes on stay.
  return {
    migrated,
    parsed: stored ? withStoredFields(migrated, parsed, stored, undefined) : parsed,
  };
}

/** Returns the record that a `put` replaces, in the host's layout. */
async function replacedState(type: SessionType, invocation: Invocation): Promise<unknown> {
  const record = liveRecord(type, invocation);
  if (record === undefined) return undefined;
  if (type.isNewer(record)) {
    const message =
      `the record ${JSON.stringify(invocation.key)} of "${type.name}" has state version ` +
      `${record.stateVersion}, but its host has version ${type.stateVersion}`;
    throw new CallError("unavailable", message, { remedy: "Deploy the newer code on all hosts." });
  }
  // A `put` is the way to repair a record that `migrate` fails for.
  const current = type.isOlder(record)
    ? await type.migrate(invocation.key, record).catch(() => undefined)
    : record;
  return current && decodeState(current.state);
}

/**
 * Refuses a gateway's update if parsing has changed a value that `authorize` saw unparsed. That
 * happens with a schema that cannot parse single fields.
 */
function checkAuthorized(
  type: SessionType,
  invocation: Invocation,
  given: object,
  after: unknown,
): void {
  if (!isFromGateway(invocation) || schemaOfFields(type.definition.session.state, given)) return;
  for (const [name, sent] of Object.entries(given)) {
    if (isDeepStrictEqual(sent, Object(after)[name])) continue;
    const message = `${name}: the schema changes this value, so \`authorize\` could not check it`;
    const remedy = "Send the value as it is stored, or use put.";
    throw new CallError("invalid_argument", message, { remedy });
  }
}

/** Refuses a null that a coercing schema has turned into a value, such as 0 or the year 1970. */
function checkNullsKept(type: SessionType, changes: object, after: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(changes)) {
    if (value !== null || after[name] === null) continue;
    if (!excludesNull(type.definition.session.state, after, name)) continue;
    const message = `${name}: null cannot remove a field that is required or has a default`;
    const remedy = "Send a value, or leave the field out to keep it.";
    throw new CallError("invalid_argument", message, { remedy });
  }
}

/**
 * Refuses a new null: only the caller's schema shows whether it is a value or removes its field.
 */
function checkNoNewNull(type: SessionType, before: Record<string, unknown>, given: object): void {
  for (const [name, value] of Object.entries(given)) {
    if (value !== null || before[name] === null) continue;
    const message = `${name}: null cannot be converted to state version ${type.stateVersion} of ` +
      `"${type.name}"`;
    throw new CallError("unavailable", message, { remedy: "Finish the deploy, or use put." });
  }
}

function hasNoFields(type: SessionType, key: string): CallError {
  const message = `the record ${JSON.stringify(key)} of "${type.name}" is not an object, so it ` +
    "has no fields to update";
  return new CallError("invalid_argument", message, { remedy: "Use put to replace it." });
}
