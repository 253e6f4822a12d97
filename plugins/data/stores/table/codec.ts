/** Converts between a store's values and their stored form, which is the schema's input. */
import { CodecError, decode, encodeShared } from "@mycnet/protocols/codec";
import { isDeepStrictEqual } from "node:util";
import {
  checkWalkable,
  codeOf,
  copyOf,
  formatIssues,
  type Host,
  MycnetError,
  parseValue,
  RateLimitedLogger,
  type Schema,
  type SchemaResult,
  textOf,
} from "../../../../core/mod.ts";
import { issuesOfChange } from "../../../shared/records/caller_rules.ts";
import { andThen, type Eventual } from "../../../shared/records/eventual.ts";
import { declaredBy } from "../../../shared/records/declared.ts";
import { parseKnown } from "../../../shared/records/known_fields.ts";
import { pinDefaults } from "../../../shared/records/stored_defaults.ts";
import { withUnknownFields } from "../../../shared/records/unknown_fields.ts";
import { readLeniently } from "../stored_form/other_schemas.ts";
import { convertedAgain } from "../stored_form/conversions.ts";
import { UpdateMerge } from "../stored_form/merge.ts";

/** One log per node, because a program may open a store for each request. */
const logs = new WeakMap<Host, RateLimitedLogger>();

/** A stored value, as an update has read it. */
export interface Edit {
  readonly value: unknown;
  /** Undefined if the value is its own stored form. */
  readonly merge?: UpdateMerge;
  /** The stored form, if only another version's schema accepts it. */
  readonly refused?: unknown;
}

/** Encodes and parses the values of one store. */
export class StoreCodec {
  readonly #host: Host;
  readonly #name: string;
  readonly #schema: Schema<unknown, unknown>;

  constructor(host: Host, name: string, schema: Schema<unknown, unknown>) {
    this.#host = host;
    this.#name = name;
    this.#schema = schema;
  }

  /**
   * The stored form of a value. It validates what a reader will decode, not the value itself, and
   * returns a promise only when it must wait.
   * @param checkSize throws for bytes that are too many to store, before they are validated.
   * @param refused see {@linkcode Edit}. What is wrong with it already does not stop the write.
   * @throws `invalid_argument`.
   */
  encode(
    key: string,
    value: unknown,
    checkSize: (bytes: Uint8Array) => void,
    refused?: unknown,
  ): Uint8Array | Promise<Uint8Array> {
    let bytes: Uint8Array, input: unknown;
    try {
      bytes = copyOf(encodeShared(value, this.#place(key)));
      checkSize(bytes);
      input = decode(bytes);
    } catch (error) {
      if (codeOf(error) === "too_large") {
        throw error instanceof CodecError ? new MycnetError("too_large", error.message) : error;
      }
      return this.#refuse(key, value, textOf(error));
    }
    if (refused !== undefined) return this.#checkChange(key, refused, input).then(() => bytes);
    const finish = (parsed: SchemaResult<unknown>): Uint8Array | Promise<Uint8Array> => {
      if (parsed.issues === undefined) return this.#pin(key, bytes, input, parsed.value);
      const problem = `the stored value would fail validation when read: ${
        formatIssues(parsed.issues)
      }`;
      return this.#refuse(key, value, `${this.#place(key)} was not written: ${problem}`);
    };
    const parsing = parseValue(this.#schema, input);
    return parsing instanceof Promise ? parsing.then(finish) : finish(parsing);
  }

  /** Parses a stored form. @throws `corrupted`. */
  async parse(key: string, bytes: Uint8Array): Promise<unknown> {
    return (await this.#read(key, bytes)).value;
  }

  /** Parses a stored form for an update. @throws `corrupted`. */
  async edit(key: string, stored: Uint8Array): Promise<Edit> {
    const { value, isRefused } = await this.#read(key, stored);
    const input = decode(stored);
    if (isRefused) return { value, refused: input };
    if (isDeepStrictEqual(input, value)) return { value };
    // A record of an earlier release or schema may lack defaults: keep those that the update sees.
    const bytes = await this.#pin(key, stored, input, value);
    return { value, merge: new UpdateMerge(this.#schema, bytes, value) };
  }

  /**
   * Returns the input to save for what an update function has returned.
   * @throws `invalid_argument` if the schema would convert a changed value again.
   */
  async inputOfUpdate(key: string, returned: unknown, { merge, refused }: Edit): Promise<unknown> {
    checkWalkable(returned, this.#place(key));
    const input = merge === undefined ? returned : await merge.merge(returned);
    const path = await convertedAgain(this.#schema, returned, input);
    if (path !== undefined) {
      const what = path.length === 0 ? "the value" : `the field "${path.map(String).join(".")}"`;
      const message = `${this.#place(key)} was not updated: its schema would convert ${what} again`;
      const remedy = "Write the schema's input with set and expect, or convert in your own code.";
      throw new MycnetError("invalid_argument", message, { remedy });
    }
    if (refused === undefined) return input;
    return withUnknownFields(input, refused, declaredBy(this.#schema, "input").pick(refused));
  }

  /** Logs a warning about a record, at most once in ten seconds for each store. */
  warn(message: string, key: string, error?: string): void {
    if (!logs.has(this.#host)) logs.set(this.#host, new RateLimitedLogger(this.#host));
    const fields = { store: this.#name, key, ...error !== undefined && { error } };
    logs.get(this.#host)!.say("warn", message, fields, this.#name);
  }

  /** @throws `corrupted`. */
  async #read(key: string, bytes: Uint8Array): Promise<{ value: unknown; isRefused?: true }> {
    let stored: unknown;
    try {
      stored = decode(bytes);
    } catch (error) {
      if (!(error instanceof CodecError)) throw error;
      throw new MycnetError("corrupted", `${this.#place(key)}: ${error.message}`, { cause: error });
    }
    const parsed = await parseValue(this.#schema, stored);
    if (parsed.issues === undefined) return parsed;
    const lenient = await readLeniently(this.#schema, stored);
    if (lenient !== undefined) return { value: lenient.value, isRefused: true };
    const message = `${this.#place(key)} does not match its schema: ${formatIssues(parsed.issues)}`;
    const remedy = "Overwrite it, or read it with the schema that wrote it.";
    throw new MycnetError("corrupted", message, { remedy });
  }

  /** @throws `invalid_argument` if the schema refuses a part that an update has changed. */
  async #checkChange(key: string, before: unknown, after: unknown): Promise<void> {
    const { issues = [] } = await parseKnown(this.#schema, after, parseValue);
    const added = await issuesOfChange(this.#schema, issues, before, after);
    if (added.length === 0) return;
    const message = `${this.#place(key)} was not written: ${formatIssues(added)}`;
    throw new MycnetError("invalid_argument", message);
  }

  #pin(key: string, bytes: Uint8Array, input: unknown, output: unknown): Eventual<Uint8Array> {
    return andThen(pinDefaults(this.#schema, { bytes, input, output }), (pinned) => {
      const problem = "A store's schema generates a field that cannot be stored; set it explicitly";
      if (!pinned.isStable) this.warn(problem, key);
      return pinned.bytes;
    });
  }

  /** Rejects with the schema's error for the value itself, or else with `otherwise`. */
  async #refuse(key: string, value: unknown, otherwise: string): Promise<never> {
    const { issues } = await parseValue(this.#schema, value);
    const message = issues && `${this.#place(key)} was not written: ${formatIssues(issues)}`;
    throw new MycnetError("invalid_argument", message ?? otherwise);
  }

  #place(key: string): string {
    return `"${key}" of "${this.#name}"`;
  }
}
