/** Recognizes the form of an import's file, and yields its sessions as the lines of an export. */
import { Buffer } from "node:buffer";
import {
  asUtf8,
  type JsonSchema,
  MycnetError,
  nulProblem,
  readLines,
  type TextLine,
} from "../../../core/mod.ts";
import { magic } from "../../../plugins/shared/backup/file.ts";
import { Calendar } from "./import_calendar.ts";
import type { RowRules } from "./import_columns.ts";
import { decompressed, withStart } from "./import_compression.ts";
import { csvLines } from "./import_csv.ts";
import { checkedEncoding, withEncodingHints } from "./import_encodings.ts";
import { arrayItems, backupLines, exportLines, rowLines } from "./import_json.ts";
import { joinDocuments } from "./import_json_syntax.ts";
import type { Conventions } from "./import_scalars.ts";
import { Shape } from "./import_shapes.ts";

/** The options that say how to read a file. */
export const sourceOptions = {
  "key": {
    type: "string",
    value: "COLUMN",
    description: "With import: the column that holds the keys, in CSV or plain JSON.",
  },
  "rename": {
    type: "string",
    multiple: true,
    value: "COLUMN=FIELD",
    description: "With import: store a column in a field of another name.",
  },
  "skip": {
    type: "string",
    multiple: true,
    value: "COLUMN",
    description: "With import: leave a column out, or in JSON a nested field such as items._id.",
  },
  "time-zone": {
    type: "string",
    value: "ZONE",
    description: "With import: the zone of times without an offset, such as UTC.",
  },
  "decimal": {
    type: "string",
    value: "MARK",
    description: 'With import: the decimal separator in CSV, "." or ",".',
  },
  "date-format": {
    type: "string",
    value: "FORMAT",
    description: "With import: how days are written, such as d.m.yyyy or m/d/yy.",
  },
  "encoding": {
    type: "string",
    value: "NAME",
    description: "With import: the file's encoding, such as windows-1252.",
  },
  "format": {
    type: "string",
    value: "FORMAT",
    description: "With import: csv, postgres for the text format of COPY, or mysql.",
  },
  "null": {
    type: "string",
    value: "TEXT",
    description: "With import: the cell that stands for null in CSV, such as NULL.",
  },
  "source-type": {
    type: "string",
    value: "TYPE",
    description: "With import: the type to take from `backup export`.",
  },
} as const;

/** The values of {@linkcode sourceOptions}. */
export interface SourceOptions {
  readonly "key"?: string | undefined;
  readonly "rename"?: readonly string[] | undefined;
  readonly "skip"?: readonly string[] | undefined;
  readonly "time-zone"?: string | undefined;
  readonly "decimal"?: string | undefined;
  readonly "date-format"?: string | undefined;
  readonly "encoding"?: string | undefined;
  readonly "format"?: string | undefined;
  readonly "null"?: string | undefined;
  readonly "source-type"?: string | undefined;
}

/** A file, and the type that it is for. */
export interface ImportInput {
  readonly type: string;
  readonly file: string;
  readonly chunks: AsyncIterable<Uint8Array>;
  readonly options: SourceOptions;
  readSchema(): Promise<{ stateVersion: number; schema: JsonSchema }>;
}

/** The sessions of a file. */
export interface ImportSource {
  readonly lines: AsyncIterable<TextLine>;
  /** What the number of each counts. */
  readonly unit: "line" | "item";
  readonly unknownFields: "report" | "refuse";
}

/** The longest line or row, in bytes. */
export const maxLineBytes = 12 * 1024 * 1024;
/** The largest file that is one JSON array, in bytes. */
export const maxArrayBytes = 64 * 1024 * 1024;
/** How much of a file is read to recognize its form. */
const headBytes = 1024 * 1024;
const byteOrderMark = Buffer.from("\ufeff");
const rowOptions = ["key", "rename", "skip", "time-zone", "date-format"];

/** @throws `usage` for an option that is wrong, or does not apply to the file's form. */
export async function openSource(input: ImportInput): Promise<ImportSource> {
  const { options } = input;
  const { encoding, format } = options;
  if (format !== undefined && format !== "csv" && format !== "postgres" && format !== "mysql") {
    throw new MycnetError("usage", `--format: expected csv, postgres or mysql, not "${format}"`);
  }
  const bytes = decompressed(input.chunks, input.file);
  const plainName = input.file.replace(/\.gz$/i, "");
  const named = encoding === undefined ? undefined : checkedEncoding(encoding);
  const { head, chunks } = await peek(asUtf8(bytes, named));
  const start = head.trimStart();
  // The export of a type without sessions is empty too.
  const mayBePipedExport = input.file === "-" && (options.key ?? format) === undefined;
  if (start === "" && head.length < headBytes && !mayBePipedExport) {
    const name = input.file === "-" ? "standard input" : input.file;
    throw new MycnetError("invalid_argument", `${name} is empty`, {
      remedy: "Check the program that has written it.",
    });
  }
  const isJson = /^(\{|\[\s*[{\]])/.test(start) || /\.(nd)?jsonl?$/i.test(plainName);
  if (start.startsWith("PK\x03\x04")) {
    throw new MycnetError("usage", `${input.file} is a workbook or a ZIP archive`, {
      remedy: "Save it as CSV in UTF-8.",
    });
  }
  if (head.startsWith(new TextDecoder().decode(magic))) {
    throw new MycnetError("usage", `${input.file} is a backup`, {
      remedy: `Run \`mycnet backup export FILE | mycnet sessions import ${input.type} -\`.`,
    });
  }
  if (head.slice(0, 2).includes("\0")) {
    throw new MycnetError("invalid_argument", `${input.file} ${nulProblem}`, {
      remedy: "Save it as UTF-8, or name its encoding, such as --encoding utf-16le.",
    });
  }
  if (!isJson && ((options.key ?? format) !== undefined || /\.[ct]sv$/i.test(plainName))) {
    checkOptions(options, "CSV", [...rowOptions, "decimal", "format", "null"]);
    const table = { format, nullText: options.null } as const;
    const lines = csvLines(chunks, head, await rulesOf(input, "key"), table, maxLineBytes);
    return { lines, unit: "line", unknownFields: "refuse" };
  }
  const unit = isJson && start.startsWith("[") ? "item" : "line";
  const lines = unit === "item" ? arrayItems(chunks, maxArrayBytes) : objectLines(chunks, start);
  const isOfMongo = /^[[\s]*\{\s*"_id"\s*:/.test(start);
  if (options.key !== undefined || isOfMongo) {
    checkOptions(options, "JSON", rowOptions);
    return { lines: rowLines(lines, await rulesOf(input, "_id")), unit, unknownFields: "refuse" };
  }
  if (/^[[\s]*\{\s*"kind"\s*:\s*"(header|session)"/.test(start) || options["source-type"]) {
    checkOptions(options, "`backup export`", ["source-type", "skip"]);
    const { "source-type": type = input.type, skip = [] } = options;
    return { lines: backupLines(lines, type, skip), unit, unknownFields: "refuse" };
  }
  checkOptions(options, "an export; rows of CSV or JSON need --key", []);
  return { lines: exportLines(lines), unit, unknownFields: unit === "item" ? "refuse" : "report" };
}

function objectLines(chunks: AsyncIterable<Uint8Array>, start: string): AsyncIterable<TextLine> {
  const lines = withEncodingHints(readLines(chunks, maxLineBytes));
  const isPretty = /^\{[ \t]*\r?\n\s*"/.test(start);
  return isPretty ? joinDocuments(lines, maxLineBytes) : lines;
}

/** Returns the start of a text as Latin-1, and all of it, without a byte order mark. */
async function peek(
  stream: AsyncGenerator<Uint8Array>,
): Promise<{ head: string; chunks: AsyncIterable<Uint8Array> }> {
  const { start: marked, chunks } = await withStart(stream, headBytes);
  const hasMark = byteOrderMark.equals(marked.subarray(0, byteOrderMark.length));
  const start = marked.subarray(hasMark ? byteOrderMark.length : 0);
  return { head: start.toString("latin1", 0, headBytes), chunks: chunks(start) };
}

function checkOptions(options: SourceOptions, form: string, allowed: readonly string[]): void {
  for (const name of Object.keys(sourceOptions) as (keyof SourceOptions)[]) {
    if (!options[name]?.length || name === "encoding" || allowed.includes(name)) continue;
    throw new MycnetError("usage", `--${name}: does not apply to ${form}`);
  }
}

async function rulesOf(
  { type, options, readSchema }: ImportInput,
  defaultKey: string,
): Promise<RowRules> {
  const { key: keyColumn = defaultKey, skip: skipped = [], rename = [] } = options;
  const conventions = await conventionsOf(options);
  const renamed = rename.map((it) => {
    const [, column, field] = /^(.+)=(.+)$/s.exec(it) ?? [];
    if (field !== undefined) return [column, field] as const;
    throw new MycnetError("usage", `--rename: expected COLUMN=FIELD, not "${it}"`);
  });
  const { schema, stateVersion } = await readSchema();
  const shape = new Shape(schema);
  if (shape.allows("object")) {
    return { shape, stateVersion, keyColumn, skipped, renamed, conventions };
  }
  throw new MycnetError("invalid_argument", `the state of "${type}" has no fields for columns`, {
    remedy: 'Import lines of the form {"key": …, "state": …}.',
  });
}

async function conventionsOf(options: SourceOptions): Promise<Conventions> {
  const { decimal, "time-zone": timeZone } = options;
  if (decimal !== undefined && decimal !== "." && decimal !== ",") {
    throw new MycnetError("usage", `--decimal: expected "." or ",", not "${decimal}"`);
  }
  try {
    if (timeZone !== undefined) new Temporal.ZonedDateTime(0n, timeZone);
  } catch {
    const expected = "expected a zone such as UTC or Europe/Berlin";
    throw new MycnetError("usage", `--time-zone: ${expected}, not "${timeZone}"`);
  }
  return { decimal, timeZone, calendar: await Calendar.load(options["date-format"]) };
}
