/**
 * The caller's side of a table's built-in methods, for a caller whose schema may differ from the
 * host's.
 *
 * Neither side may drop the fields that only the other declares. So a host returns whole records,
 * and the caller's schema picks what the program sees. A write takes up to three steps:
 *
 * - The call names the caller's schema by its digest. That is enough for a host with the same
 *   schema.
 * - A host with another schema refuses. The caller repeats the call with the fields that it
 *   declares (its _mask_), and with the input as its own schema parses it.
 * - If the caller's schema has rules for the whole record, the host refuses an update once more and
 *   shows the record. The caller checks the update against that record (update_check.ts).
 */
import { isDeepStrictEqual } from "node:util";
import { z } from "zod";
import {
  type AnySchema,
  editOf,
  givenFields,
  hasRecordRules,
  inputError,
  isPlain,
  type RecordEdit,
  type RecordToCheck,
  schemaOfFields,
  type SchemaResult,
  type TableCaller,
} from "../../../../core/mod.ts";
import { withRemovals } from "../../../shared/fields/record_fields.ts";
import { andThen, type Eventual } from "../../../shared/records/eventual.ts";
import { maskOf } from "../../../shared/records/field_mask.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";
import { takeDefaults } from "../../../shared/records/state_defaults.ts";
import { parseKnown, recordDigest, visibleRecord } from "../../../shared/records/known_fields.ts";
import { definitionOf, isZodSchema } from "../../../shared/records/zod_structure.ts";
import { checkUpdate } from "./update_check.ts";

/** What is needed of a call's arguments. */
interface TableCall {
  readonly options?: unknown;
}

/** One built-in method of a table's typed client. */
export class TableMethod {
  readonly #schema: AnySchema;
  readonly #name: string;
  /** Set once a host has had another schema. Later calls save the round trip. */
  describesFields = false;

  constructor(schema: AnySchema, name: string) {
    this.#schema = schema;
    this.#name = name;
  }

  get returnsRecord(): boolean {
    return this.#name === "get" || this.#name === "update";
  }

  /** Returns what each call says about its caller. */
  callerOf({ options }: TableCall): TableCaller {
    const { digest } = fingerprintOf(this.#schema);
    const edit = this.#name === "update" ? editOf(options) : undefined;
    if (edit === undefined) return { digest };
    const { removed = [], expected, defaults } = edit;
    return {
      digest,
      removed,
      ...expected && { expected },
      ...defaults && { defaults },
    };
  }

  /** Like `callerOf`, with the mask and the parsed input. @throws `invalid_argument`. */
  describe(args: TableCall, input: unknown, shown?: RecordToCheck): Eventual<TableCaller> {
    const caller = { ...this.callerOf(args), mask: maskOf(this.#schema, "input") };
    if (this.#name === "update") {
      return andThen(this.#describeUpdate(caller, input, editOf(args.options)), (described) => {
        if (shown !== undefined) return checkUpdate(this.#schema, described, input, shown);
        // An empty `checked` asks the host to show the record.
        return hasRecordRules(this.#schema) ? { ...described, checked: "" } : described;
      });
    }
    return andThen(parseKnown(this.#schema, input), (it) => withParsed(caller, input, it));
  }

  /** Returns a host's result as the program sees it. */
  resultOf({ options }: TableCall, record: unknown): unknown {
    if (record === undefined) return undefined;
    // A host that hides the record answers `{}`. Defaults must not be added: they would look
    // stored.
    const isEmpty = this.#name === "update" && isPlain(record) && Object.keys(record).length === 0;
    if (isEmpty) return record;
    const edit = this.#name === "get" ? editOf(options) : undefined;
    // An update with a function first reads the record. Its `edit` carries two things from that
    // read to the write: the record's digest, which the host then checks, and the defaults that
    // were filled in.
    if (edit?.isOptimistic) edit.expected = recordDigest(record);
    if (edit !== undefined) edit.defaults = takeDefaults(this.#schema, record);
    return visibleRecord(this.#schema, record, edit !== undefined);
  }

  /** Changes that cannot be parsed without the record are left to the host's schema. */
  #describeUpdate(caller: TableCaller, input: unknown, edit?: RecordEdit): Eventual<TableCaller> {
    if (!isPlain(input)) throw inputError([{ message: "expected an object" }]);
    const changes = withRemovals(this.#schema, givenFields(input));
    for (const name of edit?.removed ?? []) changes[name] = undefined;
    const values = givenFields(changes);
    const schema = schemaOfChanges(this.#schema, changes);
    if (schema === undefined) return caller;
    const removed = Object.keys(changes).filter((name) => changes[name] === undefined);
    return andThen(parseKnown(schema, values), (parsed) => {
      return withParsed({ ...caller, removed }, input, parsed);
    });
  }
}

/**
 * Returns the schema of the changed fields. Returns undefined if it depends on the stored record,
 * as when the variants of a union declare a field differently.
 */
function schemaOfChanges(state: AnySchema, changes: object): AnySchema | undefined {
  if (!isZodSchema(state)) return undefined;
  const definition = definitionOf(state);
  if (definition.type !== "union") return schemaOfFields(state, changes);
  const names = Object.keys(changes);
  const options = definition.options;
  if (!options.every((it) => it instanceof z.core.$ZodObject)) return undefined;
  const [first, ...others] = options.filter((it) => acceptsFields(it, names));
  if (first === undefined) return undefined;
  const isSameInAll = (name: string): boolean =>
    others.every((it) => it._zod.def.shape[name] === first._zod.def.shape[name]);
  return names.every(isSameInAll) ? schemaOfFields(first, changes) : undefined;
}

/** True if an object's schema declares all these fields, or takes any field. */
function acceptsFields(schema: z.core.$ZodObject, names: readonly string[]): boolean {
  const { shape, catchall } = schema._zod.def;
  return catchall !== undefined || names.every((it) => Object.hasOwn(shape, it));
}

/** Adds the parsed input, or an empty list if parsing has changed nothing. */
function withParsed(
  caller: TableCaller,
  input: unknown,
  result: SchemaResult<unknown>,
): TableCaller {
  if (result.issues !== undefined) throw inputError(result.issues);
  return { ...caller, parsed: isDeepStrictEqual(result.value, input) ? [] : [result.value] };
}
