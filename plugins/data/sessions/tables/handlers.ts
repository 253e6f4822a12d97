/**
 * The handlers of the methods that every table has.
 *
 * A caller with an older `stateVersion` sends records in its own layout, and `migrate` converts them.
 * Nothing converts the other way, so it can read and update only the records that are still stored so.
 */
import { isDeepStrictEqual } from "node:util";
import type { SessionRecord } from "@mycnet/protocols/sessions";
import {
  CallError,
  givenFields,
  isPlain,
  noRecord,
  schemaOfFields,
  type SessionCallContext,
  type TableMethodName,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { excludesNull, withRemovals } from "../../../shared/fields/record_fields.ts";
import { Draft } from "../handlers/draft.ts";
import {
  andThen,
  type Eventual,
  type SessionType,
  type StandardHandler,
} from "../handlers/session_type.ts";
import { fillDefaults } from "../state/state_defaults.ts";
import {
  changedRecord,
  parseRecord,
  replacedRecord,
  visibleFields,
  visibleRecord,
} from "./records.ts";
import { checkChanges, checkRecord, checkUpdateResult } from "./undeclared_fields.ts";

/** The handlers. The input of a caller with another layout has not been parsed. */
export const tableHandlers: Record<TableMethodName, StandardHandler> = {
  get(type, _input, draft) {
    const { record, call } = Draft.subjectOf(draft);
    const stateVersion = layoutOfCaller(type, draft);
    if (record === undefined) return undefined;
    const room = call.sessionCall?.room;
    if (room !== undefined) {
      room.bytes -= record.state.length;
      if (room.bytes < 0) throw new CallError("too_large", "the answer is full");
    }
    const stored = read(type, draft.key, record, stateVersion);
    if (stateVersion < type.stateVersion) return stored;
    // The function of an update carries unknown fields along when it copies an item of a list.
    const visible = call.sessionCall?.transaction === undefined ? visibleRecord : visibleFields;
    return andThen(stored, (it) => visible(type.definition.session.state, it));
  },

  insert(type, state, draft) {
    if (!draft.exists) return store(type, state, draft);
    const message = `"${type.name}" already has a record ${JSON.stringify(draft.key)}`;
    throw new CallError("conflict", message, { remedy: "Use put to replace it." });
  },

  put: store,

  update(type, changes, draft) {
    const { record } = Draft.subjectOf(draft);
    const stateVersion = layoutOfCaller(type, draft);
    if (record === undefined) throw noRecord(type.name, draft.key);
    return andThen(read(type, draft.key, record, stateVersion), (before) => {
      if (!isPlain(before)) throw hasNoFields(type, draft.key);
      const given = givenFields(changes);
      if (stateVersion < type.stateVersion) {
        checkNoNewNull(type, before, given);
        const after = { ...before, ...given };
        return andThen(store(type, after, draft), () => after);
      }
      const schema = type.definition.session.state;
      const resolved = withRemovals(schema, given, before);
      const checked = checkChanges(type, draft, before);
      return andThen(andThen(checked, () => changedRecord(schema, before, resolved)), (after) => {
        checkNullsKept(type, resolved, Object(after));
        checkUpdateResult(type, draft, before, after);
        checkAuthorized(type, draft, resolved, after);
        draft.state = after;
        return visibleRecord(schema, after);
      });
    });
  },

  delete(_type, _input, draft) {
    if (draft.exists) draft.delete();
    return draft.exists;
  },
};

/** @throws `unavailable` if the caller's code is newer than this host's. */
function layoutOfCaller(type: SessionType, draft: Draft): number {
  const stateVersion = Draft.subjectOf(draft).call.sessionCall?.stateVersion ?? type.stateVersion;
  if (stateVersion <= type.stateVersion) return stateVersion;
  const message = `the caller has state version ${stateVersion} of "${type.name}", but its host ` +
    `has version ${type.stateVersion}`;
  throw new CallError("unavailable", message, { remedy: "Deploy the newer code on a host." });
}

/** Returns a record's state in a layout. @throws `unavailable` if it has been converted beyond that. */
function read(
  type: SessionType,
  key: string,
  record: SessionRecord,
  stateVersion: number,
): Eventual<unknown> {
  const isCurrent = stateVersion === type.stateVersion;
  if (isCurrent && type.isOlder(record)) {
    return type.migrate(key, record).then((it) => read(type, key, it, stateVersion));
  }
  if (record.stateVersion !== stateVersion) {
    const message = `the record ${JSON.stringify(key)} of "${type.name}" has state version ` +
      `${record.stateVersion}, but this program has version ${stateVersion}`;
    throw new CallError("unavailable", message, { remedy: "Finish the deploy." });
  }
  const state = decodeState(record.state);
  if (isCurrent) fillDefaults(type.definition.session.state, state);
  return state;
}

/** Assigns a whole record in the caller's layout. */
function store(type: SessionType, given: unknown, draft: Draft): Eventual<void> {
  const stateVersion = layoutOfCaller(type, draft);
  if (stateVersion === type.stateVersion) {
    return andThen(checkRecord(type, draft, given), () => assign(type, given, draft));
  }
  const schema = type.definition.session.state;
  const parsed = andThen(type.convert(given, stateVersion), (it) => parseRecord(schema, it));
  return andThen(parsed, (state) => assign(type, state, draft));
}

/** Assigns a parsed state. The stored fields that this code does not know stay, for newer code. */
function assign(type: SessionType, state: unknown, draft: Draft): Eventual<void> {
  const { record } = Draft.subjectOf(draft);
  draft.state = state;
  if (record === undefined || type.isOlder(record)) return;
  if (type.isNewer(record)) {
    const message = `the record ${JSON.stringify(draft.key)} of "${type.name}" has state version ` +
      `${record.stateVersion}, but its host has version ${type.stateVersion}`;
    throw new CallError("unavailable", message, { remedy: "Deploy the newer code on all hosts." });
  }
  const after = replacedRecord(type.definition.session.state, decodeState(record.state), state);
  return andThen(after, (it) => void (draft.state = it));
}

/** Where fields cannot be parsed alone, `authorize` has seen a gateway's changes as they were sent. */
function checkAuthorized(type: SessionType, draft: Draft, given: object, after: unknown): void {
  const call = Draft.subjectOf(draft).call as Partial<SessionCallContext>;
  const isFromGateway = call.ambient?.depth === 0 && call.metadata?.client !== undefined;
  if (!isFromGateway || schemaOfFields(type.definition.session.state, given)) return;
  for (const [name, sent] of Object.entries(given)) {
    if (isDeepStrictEqual(sent, Object(after)[name])) continue;
    const message = `${name}: the schema changes this value, so \`authorize\` could not check it`;
    const remedy = "Send the value as it is stored, or use put.";
    throw new CallError("invalid_argument", message, { remedy });
  }
}

/** A schema that coerces would turn an attempt to remove a field into 0, or the year 1970. */
function checkNullsKept(type: SessionType, changes: object, after: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(changes)) {
    if (value !== null || after[name] === null) continue;
    if (!excludesNull(type.definition.session.state, after, name)) continue;
    const message = `${name}: null cannot remove a field that is required or has a default`;
    const remedy = "Send a value, or leave the field out to keep it.";
    throw new CallError("invalid_argument", message, { remedy });
  }
}

/** Only the caller's schema shows whether a null is a value or removes its field. */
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
