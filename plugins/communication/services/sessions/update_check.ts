/** Checks a table's update against the caller's whole schema, with the record that a host shows. */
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

/** Returns what the update says about its caller once it has passed. @throws `invalid_argument`. */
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
  const whole = { ...stored, ...changes };
  for (const name of removed) delete whole[name];
  const result = yield* settled(parseKnown(schema, whole));
  const checked = { ...caller, defaults, checked: shown.digest };
  if (result.issues !== undefined) {
    const issues = yield* issuesOfChange(schema, result.issues, stored, whole);
    if (issues.length > 0) throw inputError(issues, "the record");
    return checked;
  }
  if (caller.parsed !== undefined) return checked;
  // These changes could not be parsed without their record.
  const parsed = Object.keys(givenFields(changes)).map((it) => [it, Object(result.value)[it]]);
  return { ...checked, removed, parsed: [Object.fromEntries(parsed)] };
}
