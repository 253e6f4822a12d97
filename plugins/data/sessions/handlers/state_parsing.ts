/**
 * Parses a new state before it is stored.
 *
 * Parsing strips the fields that this host's schema does not declare. During a deploy, other code
 * may have stored such unknown fields, so those of the previous state are put back afterwards.
 * A handler cannot drop one either, unless it is retired.
 */
import {
  type AnySchema,
  formatIssues,
  parseValue,
  type SchemaResult,
  type SessionDefinition,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { hasStrippedFields, withStoredFields } from "../../../shared/records/unknown_fields.ts";
import { retiredIn } from "../../../shared/fields/gaps.ts";
import { andThen, type Eventual } from "../../../shared/records/eventual.ts";
import { parseKnown, withUnretiredFields } from "../../../shared/records/known_fields.ts";
import { parseStorable } from "../../../shared/records/storable.ts";

/** The state that a new one was made from. Its unknown fields are kept. */
export interface Origin {
  /**
   * How the new state came about: from a handler, from `migrate`, from an operator who has edited
   * or undone a stored state (`supplied`), or from an operator's file (`imported`).
   */
  readonly kind: "handled" | "migrated" | "supplied" | "imported";
  readonly state: Uint8Array;
}

/** A schema has refused a value that the host's own code produced. */
export class SchemaMismatch extends TypeError {}

/**
 * Returns a state as it is to be stored. @throws {SchemaMismatch} if the schema refuses it.
 * @param origin may be left out if it has no unknown fields.
 */
export function parseState(
  definition: SessionDefinition,
  state: unknown,
  what: string,
  origin: Origin | undefined,
): Eventual<unknown> {
  const schema = definition.session.state;
  if (origin === undefined) {
    return andThen(parseStorable(schema, state), (it) => checkedValue(it, what));
  }
  const result = origin.kind === "imported"
    ? parseStorable(schema, state)
    : parseKnown(schema, state);
  const kept = andThen(
    result,
    (it) => withCarriedFields(schema, state, checkedValue(it, what), origin),
  );
  if (origin.kind !== "handled") return kept;
  const isRetired = retiredIn("update", definition.retiredFields);
  return andThen(
    kept,
    (it) => withUnretiredFields(schema, it, decodeState(origin.state), isRetired),
  );
}

/** Parses a value that the host's own code produced. The caller sees a failure as `internal`. */
export function validated(schema: AnySchema, value: unknown, what: string): Eventual<unknown> {
  return andThen(parseValue(schema, value), (it) => checkedValue(it, what));
}

/** Puts back the stored unknown fields that the new state still had before parsing. */
function withCarriedFields(
  schema: AnySchema,
  state: unknown,
  parsed: unknown,
  origin: Origin,
): Eventual<unknown> {
  if (!hasStrippedFields(state, parsed)) return parsed;
  const before = decodeState(origin.state);
  return andThen(parseValue(schema, before), (result) => {
    const known = result.issues === undefined ? result.value : undefined;
    return withStoredFields(state, parsed, before, known);
  });
}

function checkedValue(result: SchemaResult<unknown>, what: string): unknown {
  if (result.issues === undefined) return result.value;
  throw new SchemaMismatch(`${what} does not match its schema: ${formatIssues(result.issues)}`);
}
