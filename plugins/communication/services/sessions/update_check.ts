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
import { addMissingFields, takeDefaults } from "../../../shared/records/state_defaults.ts";
import { parseKnown } from "../../../shared/records/known_fields.ts";

type Fields = Record<string, unknown>;

/** Returns the record that a failure's details show, if they do. */
export function recordToCheckIn(details: unknown): RecordToCheck | undefined {
  const { recordToCheck, digest } = Object(details);
  const isShown = recordToCheck instanceof Uint8Array && typeof digest === "string";
  return isShown ? { recordToCheck, digest } : undefined;
}

/**
 * Returns the `TableCaller`, a call's description of its caller, with which to repeat a valid update.
 * @throws `invalid_argument`.
 */
export async function checkUpdate(
  schema: AnySchema,
  caller: TableCaller,
  input: unknown,
  shown: RecordToCheck,
): Promise<TableCaller> {
  const stored = decodeState(shown.recordToCheck) as Fields;
  // The record as the caller sees it: with its schema's defaults for the fields that are not stored.
  addMissingFields(stored, caller.defaults);
  const defaults = { ...caller.defaults, ...takeDefaults(schema, stored) };
  // A change to undefined removes its field.
  const changes = withRemovals(schema, givenFields(input), stored);
  for (const name of caller.removed ?? []) changes[name] = undefined;
  const removed = Object.keys(changes).filter((name) => changes[name] === undefined);
  const updated = { ...stored, ...changes };
  for (const name of removed) delete updated[name];
  const result = await parseKnown(schema, updated);
  const checked = { ...caller, defaults, checked: shown.digest };
  if (result.issues !== undefined) {
    // Only what the update causes counts. Other fields may have values of another version.
    const issues = await issuesOfChange(schema, result.issues, stored, updated);
    if (issues.length > 0) throw inputError(issues, "the record");
    return checked;
  }
  if (caller.parsed !== undefined) return checked;
  // The changes could not be parsed alone, so their parsed values are taken from the whole record.
  const record: Fields = Object(result.value);
  const parsedChanges = Object.keys(givenFields(changes)).map((name) => [name, record[name]]);
  return { ...checked, removed, parsed: [Object.fromEntries(parsedChanges)] };
}
