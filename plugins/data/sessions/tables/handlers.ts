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
 * The generators are `Steps`: async functions that stay synchronous unless a schema is
 * asynchronous.
 *
 * So `store` and `update` serve a caller with the host's layout, and `storeOlder` and `updateOlder`
 * an older one. In both, `declared` is set if the caller has other fields than the host. records.ts
 * decides which stored fields a write then keeps.
 */
import { isDeepStrictEqual } from "node:util";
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
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { excludesNull, withRemovals } from "../../../shared/fields/record_fields.ts";
import {
  andThen,
  type Eventual,
  runSteps,
  settled,
  type Steps,
} from "../../../shared/records/eventual.ts";
import { Declared } from "../../../shared/records/declared.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";
import { addMissingFields, fillDefaults } from "../../../shared/records/state_defaults.ts";
import { parseKnown, recordDigest, visibleRecord } from "../../../shared/records/known_fields.ts";
import { checkStorable } from "../../../shared/records/storable.ts";
import { withStoredFields, withUnknownFields } from "../../../shared/records/unknown_fields.ts";
import { Draft } from "../handlers/draft.ts";
import type { SessionType, StandardHandler } from "../handlers/session_type.ts";
import { changedRecord, recordOf, replacedRecord, type Write } from "./records.ts";
import { checkChanges, checkRecord, checkUpdateResult } from "./undeclared_fields.ts";

type Fields = Record<string, unknown>;

/** The handlers. The input of a caller with another schema has not been parsed. */
export const tableHandlers: Record<TableMethodName, StandardHandler> = {
  get(type, _input, draft) {
    const { call } = Draft.subjectOf(draft);
    const record = liveRecord(type, draft);
    const stateVersion = stateVersionOfCaller(type, draft);
    if (record === undefined) return undefined;
    // The reads of one batch share a budget of bytes.
    const room = call.sessionCall?.room;
    if (room !== undefined) {
      room.bytes -= record.state.length;
      if (room.bytes < 0) throw new CallError("too_large", "the answer is full");
    }
    return andThen(
      readRecord(type, draft.key, record, stateVersion),
      (it) => resultOf(type, draft, it),
    );
  },

  insert(type, state, draft) {
    if (liveRecord(type, draft) === undefined) return runSteps(store(type, state, draft));
    const message = `"${type.name}" already has a record ${JSON.stringify(draft.key)}`;
    throw new CallError("conflict", message, { remedy: "Use put to replace it." });
  },

  put: (type, state, draft) => runSteps(store(type, state, draft)),

  update: (type, changes, draft) => runSteps(update(type, changes, draft)),

  delete(type, _input, draft) {
    if (draft.exists) draft.delete();
    return liveRecord(type, draft) !== undefined;
  },
};

/** Returns the stored record, unless its life has ended and its deletion is only pending. */
function liveRecord(type: SessionType, draft: Draft): SessionRecord | undefined {
  const subject = Draft.subjectOf(draft);
  return type.hasExpired(subject) ? undefined : subject.record;
}

function callerOf(draft: Draft): TableCaller {
  return Draft.subjectOf(draft).call.sessionCall?.tableCaller ?? {};
}

function writeOf(type: SessionType, draft: Draft, sent: unknown): Write {
  const { mask, parsed } = callerOf(draft);
  // An empty `parsed` says that the caller's parsing has left the input as it is.
  const parsedByCaller = parsed && (parsed.length === 0 ? sent : parsed[0]);
  return {
    schema: type.definition.session.state,
    sent,
    declared: mask && new Declared(mask),
    parsedByCaller,
  };
}

/**
 * Returns the result for the caller. One that has sent its schema's digest gets the whole record
 * and filters it itself. Any other gets the fields that the host's schema declares.
 */
function resultOf(type: SessionType, draft: Draft, record: unknown): unknown {
  const { sessionCall } = Draft.subjectOf(draft).call;
  // The caller may write the record, but not read it.
  if (sessionCall?.hidesRecord) return {};
  const isWhole = callerOf(draft).digest !== undefined;
  if (isWhole || stateVersionOfCaller(type, draft) < type.stateVersion) return record;
  // The function of an update runs in a transaction, and may copy the items of a list.
  const keepsItems = draft.method === "get" && sessionCall?.transaction !== undefined;
  return visibleRecord(type.definition.session.state, record, keepsItems);
}

function* update(type: SessionType, changes: unknown, draft: Draft): Steps<unknown> {
  const record = liveRecord(type, draft);
  const stateVersion = stateVersionOfCaller(type, draft);
  if (record === undefined) throw noRecord(type.name, draft.key);
  const before = yield* settled(readRecord(type, draft.key, record, stateVersion));
  if (!isPlain(before)) throw hasNoFields(type, draft.key);
  checkExpected(type, draft, before);
  requireCallersCheck(type, draft, record, before);
  addMissingFields(before, callerOf(draft).defaults);
  if (stateVersion < type.stateVersion) return yield* updateOlder(type, changes, draft, before);
  const schema = type.definition.session.state;
  const { removed = [], parsed } = callerOf(draft);
  fillDefaults(schema, before);
  // A caller that has parsed its changes has also decided what each null means.
  const given = givenFields(changes);
  const resolved = { ...parsed === undefined ? withRemovals(schema, given, before) : given };
  for (const name of removed) resolved[name] = undefined;
  yield* settled(checkChanges(type, draft, before));
  const after = yield* changedRecord(writeOf(type, draft, resolved), before);
  checkNullsKept(type, resolved, Object(after));
  checkUpdateResult(type, draft, before, after);
  checkAuthorized(type, draft, resolved, after);
  draft.state = after;
  return resultOf(type, draft, after);
}

/** Changes a record in its older layout, and stores it in the host's. */
function* updateOlder(
  type: SessionType,
  changes: unknown,
  draft: Draft,
  before: Fields,
): Steps<unknown> {
  const { declared, parsedByCaller } = writeOf(type, draft, changes);
  if (parsedByCaller === undefined) checkNoNewNull(type, before, givenFields(changes));
  const changed = { ...before, ...givenFields(parsedByCaller ?? changes) };
  for (const name of callerOf(draft).removed ?? []) delete changed[name];
  const after = declared ? withUnknownFields(changed, before, declared.pick(before)) : changed;
  const converted = yield* convert(type, draft, after);
  draft.state = converted.parsed;
  return resultOf(type, draft, after);
}

/** @throws `conflict` if the record is not the one that an update's changes were computed from. */
function checkExpected(type: SessionType, draft: Draft, before: Fields): void {
  const { expected } = callerOf(draft);
  if (expected === undefined) return;
  if (expected === recordDigest(resultOf(type, draft, structuredClone(before)))) return;
  const message =
    `the record ${JSON.stringify(draft.key)} of "${type.name}" keeps changing while ` +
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
  draft: Draft,
  record: SessionRecord,
  before: Fields,
): void {
  const { checked, digest: schemaDigest } = callerOf(draft);
  const isSameSchema = schemaDigest === fingerprintOf(type.definition.session.state).digest;
  if (checked === undefined || isSameSchema) return;
  const digest = recordDigest(record.state);
  if (checked === digest) return;
  const message = `the host of "${type.name}" has another schema, so the caller has to check ` +
    "this update against the whole record";
  if (Draft.subjectOf(draft).call.sessionCall?.hidesRecord) {
    const remedy = "Finish the deploy, or use put.";
    throw new CallError("unavailable", `${message}, which it may not read`, { remedy });
  }
  const details: RecordToCheck = { recordToCheck: encode(before, "state"), digest };
  throw new CallError("conflict", message, { details });
}

/** Returns the caller's `stateVersion`. @throws `unavailable` if it is newer than this host's. */
function stateVersionOfCaller(type: SessionType, draft: Draft): number {
  const stateVersion = Draft.subjectOf(draft).call.sessionCall?.stateVersion ?? type.stateVersion;
  if (stateVersion <= type.stateVersion) return stateVersion;
  const message = `the caller has state version ${stateVersion} of "${type.name}", but its host ` +
    `has version ${type.stateVersion}`;
  throw new CallError("unavailable", message, { remedy: "Deploy the newer code on a host." });
}

/** Returns a record in the layout of `stateVersion`. @throws `unavailable` if it has another. */
function readRecord(
  type: SessionType,
  key: string,
  record: SessionRecord,
  stateVersion: number,
): Eventual<unknown> {
  const isCurrent = stateVersion === type.stateVersion;
  if (isCurrent && type.isOlder(record)) {
    return type.migrate(key, record).then((it) => readRecord(type, key, it, stateVersion));
  }
  if (record.stateVersion !== stateVersion) {
    const message = `the record ${JSON.stringify(key)} of "${type.name}" has state version ` +
      `${record.stateVersion}, but this program has version ${stateVersion}`;
    throw new CallError("unavailable", message, { remedy: "Finish the deploy." });
  }
  return decodeState(record.state);
}

/** Assigns a whole record in the caller's layout. */
function* store(type: SessionType, given: unknown, draft: Draft): Steps<void> {
  const isOlder = stateVersionOfCaller(type, draft) < type.stateVersion;
  if (isOlder) return yield* storeOlder(type, given, draft);
  const write = writeOf(type, draft, given);
  const { schema, declared } = write;
  const parsed = yield* recordOf(
    declared === undefined ? checkStorable(schema, given) : parseKnown(schema, given),
  );
  yield* settled(checkRecord(type, draft, parsed));
  const stored = yield* replacedState(type, draft);
  draft.state = yield* replacedRecord(write, parsed, stored);
}

/** True for a gateway client's own call, and false for one that a handler makes on its behalf. */
function isFromGateway(draft: Draft): boolean {
  const call = Draft.subjectOf(draft).call as Partial<SessionCallContext>;
  return call.ambient?.depth === 0 && call.metadata?.client !== undefined;
}

/** Like `store`, for a caller with an older layout. */
function* storeOlder(type: SessionType, given: unknown, draft: Draft): Steps<void> {
  const record = liveRecord(type, draft);
  const { schema, declared, parsedByCaller = given } = writeOf(type, draft, given);
  if (record?.stateVersion === stateVersionOfCaller(type, draft)) {
    const stored = decodeState(record.state);
    const whole = declared
      ? withUnknownFields(parsedByCaller, stored, declared.pick(stored))
      : given;
    draft.state = (yield* convert(type, draft, whole)).parsed;
    return;
  }
  const { migrated, parsed } = yield* convert(type, draft, parsedByCaller);
  const stored = yield* replacedState(type, draft);
  draft.state = yield* replacedRecord({ schema, sent: migrated, declared }, parsed, stored);
}

/** Converts a record from the caller's layout. @throws `invalid_argument`. */
function* convert(
  type: SessionType,
  draft: Draft,
  record: unknown,
): Steps<{ migrated: unknown; parsed: unknown }> {
  const schema = type.definition.session.state;
  // Without the caller's schema, nothing has stripped the undeclared fields of its input.
  const isParsed = callerOf(draft).parsed !== undefined;
  const { record: before } = Draft.subjectOf(draft);
  const unchanged = draft.method === "update" ? decodeState(before!.state) : undefined;
  // The source of the unknown fields that may stay: the whole input if the caller has parsed it,
  // and otherwise only the record that an update changes.
  const stored = isParsed ? record : unchanged;
  const migrated = yield* settled(
    type.convert(structuredClone(record), stateVersionOfCaller(type, draft)),
  );
  const parsed = yield* recordOf(parseKnown(schema, migrated));
  // As in a migration of the stored record, the unknown fields that `migrate` passes on stay.
  return {
    migrated,
    parsed: stored ? withStoredFields(migrated, parsed, stored, undefined) : parsed,
  };
}

/** Returns the record that a `put` replaces, in the host's layout and with its defaults. */
function* replacedState(type: SessionType, draft: Draft): Steps<unknown> {
  const record = liveRecord(type, draft);
  if (record === undefined) return undefined;
  if (type.isNewer(record)) {
    const message = `the record ${JSON.stringify(draft.key)} of "${type.name}" has state version ` +
      `${record.stateVersion}, but its host has version ${type.stateVersion}`;
    throw new CallError("unavailable", message, { remedy: "Deploy the newer code on all hosts." });
  }
  // A `put` is the way to repair a record that `migrate` fails for.
  const current = type.isOlder(record)
    ? yield* settled(type.migrate(draft.key, record).catch(() => undefined))
    : record;
  const state = current && decodeState(current.state);
  fillDefaults(type.definition.session.state, state);
  return state;
}

/**
 * Refuses a gateway's update if parsing has changed a value that `authorize` saw unparsed. That
 * happens with a schema that cannot parse single fields.
 */
function checkAuthorized(type: SessionType, draft: Draft, given: object, after: unknown): void {
  if (!isFromGateway(draft) || schemaOfFields(type.definition.session.state, given)) return;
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
