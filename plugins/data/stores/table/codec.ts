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
import { addedFields, pinDefaults } from "../stored_form/defaults.ts";
import { convertedAgain } from "../stored_form/conversions.ts";
import { UpdateMerge } from "../stored_form/merge.ts";

/** One log per node, because a program may open a store for each request. */
const logs = new WeakMap<Host, RateLimitedLogger>();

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
   * @throws `invalid_argument`.
   */
  encode(
    key: string,
    value: unknown,
    checkSize: (bytes: Uint8Array) => void,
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
    try {
      const parsing = parseValue(this.#schema, decode(bytes));
      const parsed = parsing instanceof Promise ? await parsing : parsing;
      if (parsed.issues === undefined) return parsed.value;
      const problems = formatIssues(parsed.issues);
      throw new MycnetError(
        "corrupted",
        `${this.#place(key)} does not match its schema: ${problems}`,
        {
          remedy: "Overwrite it, or read it with the schema that wrote it.",
        },
      );
    } catch (error) {
      if (!(error instanceof CodecError)) throw error;
      throw new MycnetError("corrupted", `${this.#place(key)}: ${error.message}`, { cause: error });
    }
  }

  /** Parses a stored form for an update. No merge is needed if parsing changes nothing. @throws `corrupted`. */
  async edit(key: string, stored: Uint8Array): Promise<{ value: unknown; merge?: UpdateMerge }> {
    const value = await this.parse(key, stored);
    const input = decode(stored);
    if (isDeepStrictEqual(input, value)) return { value };
    // A record of an earlier release or schema may lack defaults: keep those that the update sees.
    const bytes = await this.#pin(key, stored, input, value);
    return { value, merge: new UpdateMerge(this.#schema, bytes, value) };
  }

  /**
   * Returns the input to save for what an update function has returned.
   * @throws `invalid_argument` if the schema would convert a changed value again.
   */
  async inputOfUpdate(key: string, returned: unknown, merge?: UpdateMerge): Promise<unknown> {
    checkWalkable(returned, this.#place(key));
    const input = merge === undefined ? returned : await merge.merge(returned);
    const path = await convertedAgain(this.#schema, returned, input);
    if (path === undefined) return input;
    const what = path.length === 0 ? "the value" : `the field "${path.map(String).join(".")}"`;
    const message = `${this.#place(key)} was not updated: its schema would convert ${what} again`;
    const remedy = "Write the schema's input with set and expect, or convert in your own code.";
    throw new MycnetError("invalid_argument", message, { remedy });
  }

  /** Logs a warning about a record, at most once in ten seconds for each store. */
  warn(message: string, key: string, error?: string): void {
    if (!logs.has(this.#host)) logs.set(this.#host, new RateLimitedLogger(this.#host));
    const fields = { store: this.#name, key, ...error !== undefined && { error } };
    logs.get(this.#host)!.say("warn", message, fields, this.#name);
  }

  #pin(
    key: string,
    bytes: Uint8Array,
    input: unknown,
    output: unknown,
  ): Uint8Array | Promise<Uint8Array> {
    const added = addedFields(input, output);
    if (added.length === 0) return bytes;
    return pinDefaults(this.#schema, bytes, output, added).then((pinned) => {
      if (!pinned.isStable) {
        this.warn(
          "A store's schema generates a field that cannot be stored; set it explicitly",
          key,
        );
      }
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
