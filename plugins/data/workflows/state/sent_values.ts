/**
 * Stores a run's input and signals so that a deploy never drops one of their fields.
 *
 * A schema strips the fields that it does not know, and the sender may have newer code than the
 * run. So each value comes with the `fields` that its sender declares. It is parsed on arrival only
 * if the run's code has them all. Otherwise it is stored unparsed, and the run blocks when it needs
 * the value, until code with those fields is hosted.
 *
 * The fields are checked again at each read, because a rollback or `continueAsNew` may have changed
 * the run's code.
 *
 * | function        | returns a value                                                     |
 * |-----------------|---------------------------------------------------------------------|
 * | `parsedValue`   | parsed                                                              |
 * | `unparsedValue` | as it was sent                                                      |
 * | `waitingValue`  | as it was sent if parsing would lose a field, and else undefined    |
 * | `acceptedValue` | as `waitingValue`, or else parsed. An invalid one throws either way |
 */
import { decode } from "@mycnet/protocols/codec";
import {
  type AnySchema,
  CallError,
  textOf,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import {
  allFields,
  type FieldReader,
  lostFieldReason,
  mergeSentFields,
  type SentFields,
  sentFieldsOf,
} from "../../../shared/fields/sent_fields.ts";
import type { RunRecord } from "./records.ts";
import { encodeParsed, encodeValue, signalSchema } from "./values.ts";

/** An input or a signal as it is stored. */
export interface StoredValue {
  readonly bytes: Uint8Array;
  readonly fields?: SentFields | undefined;
  /** True if it is still as its sender has passed it. */
  readonly isUnparsed?: true | undefined;
}

/** How one version reads an input or a signal. */
export interface ValueReader extends FieldReader {
  /** Names the value in an error. */
  readonly label: string;
}

/** Returns the reader of a version's input. */
export function inputReader({ workflow }: WorkflowDefinition, label = "the input"): ValueReader {
  return { schema: workflow.input, retiredFields: workflow.retiredFields, label };
}

/** @throws `invalid_argument` if the version has no such signal. */
export function signalReader(definition: WorkflowDefinition, name: string): ValueReader {
  const schema = signalSchema(definition, name);
  const { retiredFields } = definition.workflow;
  return { schema, method: name, retiredFields, label: `the signal "${name}"` };
}

/** Returns a value as a version parses it. @throws `invalid_argument`, `too_large`. */
export function parsedValue({ schema, label }: ValueReader, value: unknown): StoredValue {
  const bytes = encodeParsed(schema, value, () => label);
  const isObject = typeof value === "object" && value !== null;
  return { bytes, fields: isObject ? sentFieldsOf(schema, value, decode(bytes)) : undefined };
}

/** Returns a value as it was sent, if it must wait for code that has one of its fields. */
export function waitingValue(
  reader: ValueReader,
  value: unknown,
  fields: SentFields | undefined,
): StoredValue | undefined {
  if (lostFieldReason(reader, value, fields) === undefined) return undefined;
  return unparsedValue(reader.label, value, fields);
}

/** Returns a value as it was sent. @throws as `encodeValue`. */
export function unparsedValue(
  label: string,
  value: unknown,
  fields: SentFields | undefined,
): StoredValue {
  return { bytes: encodeValue(value, () => label), fields, isUnparsed: true };
}

/**
 * Returns the stored form of a value whose sender waits for the answer. @throws as `parsedValue`.
 *
 * A gateway's client and an operator have no schema. Such a value cannot wait for other code, since
 * nothing has checked its further fields, and a typing error would block the run. It is refused.
 * @param schemas those of all hosted versions, whose fields a gateway's client declares.
 */
export function acceptedValue(
  reader: ValueReader,
  value: unknown,
  fields: SentFields | undefined,
  schemas: readonly AnySchema[],
): StoredValue {
  const parsed = parsedValue(reader, value);
  const hasSchema = fields !== undefined && fields !== allFields;
  if (hasSchema) return waitingValue(reader, value, fields) ?? parsed;
  const declared = fields ??
    schemas.map((it) => sentFieldsOf(it, value)).reduce(mergeSentFields, undefined);
  const reason = lostFieldReason(reader, value, declared);
  if (reason === undefined) return parsed;
  throw new CallError("invalid_argument", `${reader.label} was refused: ${reason}`);
}

/** Returns the parsed form of a stored value, or the reason why its run must wait for other code. */
export function readValue(reader: ValueReader, stored: StoredValue): StoredValue | string {
  if (stored.fields === undefined && !stored.isUnparsed) return stored;
  const value = decode(stored.bytes);
  const reason = lostFieldReason(reader, value, stored.fields);
  if (reason !== undefined) return `${reader.label} cannot be read: ${reason}`;
  try {
    return stored.isUnparsed ? parsedValue(reader, value) : stored;
  } catch (error) {
    return `${reader.label} cannot be read: ${textOf(error)}`;
  }
}

/** Like `readValue`, for a signal that a version may not have. */
export function readSignal(
  definition: WorkflowDefinition,
  name: string,
  stored: StoredValue,
): StoredValue | string {
  const isDeclared = Object.hasOwn(definition.workflow.signals ?? {}, name);
  return isDeclared ? readValue(signalReader(definition, name), stored) : stored;
}

/** Like `readValue`, for a run's input. */
export function readInput(definition: WorkflowDefinition, run: RunRecord): StoredValue | string {
  const stored = { bytes: run.input, fields: run.inputFields, isUnparsed: run.isInputUnparsed };
  return readValue(inputReader(definition), stored);
}

/** Returns the fields of a run that hold its input. */
export function inputOf(
  { bytes, fields, isUnparsed }: StoredValue,
): Pick<RunRecord, "input" | "inputFields" | "isInputUnparsed"> {
  return { input: bytes, inputFields: fields, isInputUnparsed: isUnparsed };
}
