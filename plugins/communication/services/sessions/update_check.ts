/**
 * Checks a table's update against the caller's rules for the whole record, such as a refinement.
 *
 * An update has only some fields, and a host with another schema lacks the caller's rules. So the
 * host shows the stored record. The caller merges its changes into it, validates the result, and
 * repeats the call with the digest of the record that it has checked.
 */
import {
  type AnySchema,
  givenFields,
  inputError,
  type RecordToCheck,
  type TableCaller,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { withRemovals } from "../../../shared/fields/record_fields.ts";
import { issuesOfChange } from "../../../shared/records/caller_rules.ts";
import { settled, type Steps } from "../../../shared/records/eventual.ts";
import { addMissingFields, takeDefaults } from "../../../shared/records/state_defaults.ts";
import { parseKnown } from "../../../shared/records/known_fields.ts";

type Fields = Record<string, unknown>;

/** Returns the record that a failure's details show, if they do. */
export function recordToCheckIn(details: unknown): RecordToCheck | undefined {
  const { recordToCheck, digest } = Object(details);
  const isShown = recordToCheck instanceof Uint8Array && typeof digest === "string";
  return isShown ? { recordToCheck, digest } : undefined;
}

/** Returns the `TableCaller` with which to repeat a valid update. @throws `invalid_argument`. */
export function* checkUpdate(
  schema: AnySchema,
  caller: TableCaller,
  input: unknown,
  shown: RecordToCheck,
): Steps<TableCaller> {
  const stored = decodeState(shown.recordToCheck) as Fields;
  addMissingFields(stored, caller.defaults);
  const defaults = { ...caller.defaults, ...takeDefaults(schema, stored) };
  const changes = withRemovals(schema, givenFields(input), stored);
  for (const name of caller.removed ?? []) changes[name] = undefined;
  const removed = Object.keys(changes).filter((name) => changes[name] === undefined);
  const updated = { ...stored, ...changes };
  for (const name of removed) delete updated[name];
  const result = yield* settled(parseKnown(schema, updated));
  const checked = { ...caller, defaults, checked: shown.digest };
  if (result.issues !== undefined) {
    const issues = yield* issuesOfChange(schema, result.issues, stored, updated);
    if (issues.length > 0) throw inputError(issues, "the record");
    return checked;
  }
  if (caller.parsed !== undefined) return checked;
  // These changes could not be parsed without their record.
  const parsed = Object.keys(givenFields(changes)).map((it) => [it, Object(result.value)[it]]);
  return { ...checked, removed, parsed: [Object.fromEntries(parsed)] };
}
