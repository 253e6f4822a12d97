/** Reads CSV of any length as the lines of an import. */
import { Buffer, isUtf8 } from "node:buffer";
import type { Writable } from "node:stream";
import { MycnetError, type TextLine, textOf } from "../../../core/mod.ts";
import { checkNamedColumns, Columns, hasKeyColumn, type RowRules } from "./import_columns.ts";
import { type Dialect, dialectOf, type TableOptions, unescapeCell } from "./import_dialect.ts";
import { encodingHint } from "./import_encodings.ts";
import { withEvidence } from "./import_evidence.ts";
import { withoutObjectId } from "./import_mongo.ts";
import { withHexEscapes } from "./import_mysql.ts";

/** The parser gets bytes as Latin-1, so that a cell which is not UTF-8 fails alone. */
type Cells = (string | null)[];
type Row = { readonly number: number } & (ParsedRow | { readonly problem: string });

interface ParsedRow {
  readonly cells: Cells;
  /** The places of the cells that may stand for null, or be a text. */
  readonly unclearNulls: readonly number[];
}

/** The rows in so many bytes show a file's conventions, before the first row is read. */
const sampleBytes = 4 * 1024 * 1024;
const lineBreak = /\r\n?|\n/g;
const strayQuote = "it has a stray quote; put the cell in quotes, and double those within it";
const restOfRow = "it may continue the line before, whose line break has an escape of MySQL; " +
  "set --format to mysql or csv";

/**
 * Yields a line for each row that is not empty.
 * @param head the start of the file, as Latin-1.
 * @throws `invalid_argument` for a header that does not fit the schema.
 */
export async function* csvLines(
  chunks: AsyncIterable<Uint8Array>,
  head: string,
  rules: RowRules,
  options: TableOptions,
  maxRowBytes: number,
): AsyncGenerator<TextLine> {
  const dialect = dialectOf(head, rules, options);
  const rows = decoded(rowsOf(chunks, dialect, maxRowBytes), dialect);
  try {
    const columns = columnsOf((await rows.next()).value, rules);
    const { sample, isWhole } = await takeSample(rows);
    const given = {
      ...rules.conventions,
      decimal: rules.conventions.decimal ?? (isOfDatabase(dialect) ? "." : undefined),
      mayGroupWithPoint: dialect.delimiter === ";" || dialect.delimiter === "\t",
    };
    const conventions = withEvidence(given, {
      rows: sample.filter((it) => "cells" in it).map((it) => it.cells),
      shapes: columns.shapes,
      isWhole,
    });
    const lineOf = (row: Row): TextLine => {
      if ("problem" in row) return row;
      try {
        for (const at of row.unclearNulls) columns.refuseNullWord(at, row.cells[at]!);
        return { number: row.number, text: columns.lineOfCells(row.cells, conventions) };
      } catch (error) {
        return { number: row.number, problem: textOf(error) };
      }
    };
    for (const row of sample.splice(0)) yield lineOf(row);
    for await (const row of rows) yield lineOf(row);
  } finally {
    await rows.return(undefined);
  }
}

function isOfDatabase({ format }: Dialect): boolean {
  return format === "postgres" || format === "mysql";
}

async function takeSample(rows: AsyncIterator<Row>): Promise<{ sample: Row[]; isWhole: boolean }> {
  const sample: Row[] = [];
  for (let bytes = 0; bytes < sampleBytes;) {
    const { done, value: row } = await rows.next();
    if (done) return { sample, isWhole: true };
    sample.push(row);
    bytes += ("cells" in row ? row.cells.join() : row.problem).length + 1;
  }
  return { sample, isWhole: false };
}

function columnsOf(header: Row | undefined, rules: RowRules): Columns {
  if (header === undefined) {
    throw new MycnetError("invalid_argument", "the file has only empty rows");
  }
  try {
    if ("problem" in header) throw new Error(header.problem);
    const names = header.cells.map((it) => it?.trim() ?? "");
    // A line without the keys' column is no header, which is the more useful error.
    if (hasKeyColumn(rules, names)) checkNamedColumns(rules, names);
    return new Columns(names, rules);
  } catch (error) {
    throw new MycnetError("invalid_argument", `line ${header.number}: ${textOf(error)}`);
  }
}

/** Yields the rows that are not empty, with their cells as text. */
async function* decoded(rows: AsyncIterable<Row>, dialect: Dialect): AsyncGenerator<Row> {
  let endsInEscape = false;
  for await (const row of rows) {
    const mayBeRest = endsInEscape;
    endsInEscape = false;
    if ("problem" in row) {
      yield row;
      continue;
    }
    const { number, cells } = row;
    const isEndMarker = cells.length === 1 && cells[0] === "\\.";
    if (isEndMarker || cells.every((it) => !it?.trim())) continue;
    try {
      const texts = cells.map((it, at) => it && decodeCell(it, at, dialect));
      yield mayBeRest ? { number, problem: restOfRow } : { ...row, cells: texts };
    } catch (error) {
      const mayBeMysql = dialect.format !== "csv" && dialect.format !== "mysql";
      endsInEscape = mayBeMysql && (cells.at(-1) ?? "").endsWith("\\");
      yield { number, problem: textOf(error) };
    }
  }
}

function decodeCell(cell: string, at: number, dialect: Dialect): string {
  try {
    // What converts a file's line endings converts those within its cells too.
    const text = unescapeCell(dialect.hasCrlf ? cell.replaceAll("\r\n", "\n") : cell, dialect);
    if (!/[\x80-\xff]/.test(text)) return isOfDatabase(dialect) ? text : withoutObjectId(text);
    const bytes = Buffer.from(text, "latin1");
    if (isUtf8(bytes)) return bytes.toString();
    throw new Error(`is not valid UTF-8; ${encodingHint}`);
  } catch (error) {
    throw new Error(`column ${at + 1} ${textOf(error)}`);
  }
}

/** A syntax error is the last row, since nobody can tell where the next one starts. */
async function* rowsOf(
  chunks: AsyncIterable<Uint8Array>,
  dialect: Dialect,
  maxRowBytes: number,
): AsyncGenerator<Row> {
  const rows: Row[] = [];
  let number = 1 + (dialect.preamble.match(lineBreak)?.length ?? 0);
  const breakInCell = dialect.format === "mysql" ? /\n|\\x0a/g : lineBreak;
  const parser = await parserOf(dialect, maxRowBytes, (row) => {
    rows.push({ number, ...row });
    number++;
    for (const cell of row.cells) number += cell?.match(breakInCell)?.length ?? 0;
  });
  const feed = (chunk?: Uint8Array): Promise<unknown> =>
    new Promise((resolve) => chunk ? parser.write(chunk, resolve) : parser.end(resolve));
  const table = withoutStart(chunks, dialect.preamble.length);
  let error: unknown;
  for await (const chunk of dialect.format === "mysql" ? withHexEscapes(table) : table) {
    error = await feed(chunk);
    yield* rows.splice(0);
    if (error) break;
  }
  error ||= await feed();
  yield* rows;
  if (!error) return;
  const { code, index } = error as { code: string; index: number };
  const problem = `${syntaxProblem(code, maxRowBytes)}${formatHint(dialect)}`;
  yield { number, problem: `column ${index + 1}: ${problem}. The rest of the file was not read` };
}

function syntaxProblem(code: string, maxRowBytes: number): string {
  if (code === "CSV_QUOTE_NOT_CLOSED") return "a quote is never closed";
  if (code !== "CSV_MAX_RECORD_SIZE") return strayQuote;
  return `the row is too long, with over ${maxRowBytes} bytes, or a quote is never closed`;
}

function formatHint({ mayHaveEscapes, possibleEscapes }: Dialect): string {
  if (mayHaveEscapes) {
    return " (PostgreSQL's COPY needs --format postgres, and MySQL --format mysql)";
  }
  return possibleEscapes === undefined ? "" : " (a file of MySQL needs --format mysql)";
}

async function* withoutStart(
  chunks: AsyncIterable<Uint8Array>,
  bytes: number,
): AsyncGenerator<Uint8Array> {
  let unwanted = bytes;
  for await (const chunk of chunks) {
    yield chunk.subarray(unwanted);
    unwanted = Math.max(0, unwanted - chunk.length);
  }
}

async function parserOf(
  dialect: Dialect,
  maxRowBytes: number,
  onRow: (row: ParsedRow) => void,
): Promise<Writable> {
  const { parse } = await import("csv-parse");
  const { delimiter, isPadded, nullText, hasQuotes, isNullUnclear } = dialect;
  const nulls = isOfDatabase(dialect) ? ["\\N"] : [""];
  if (nullText !== undefined) nulls.push(Buffer.from(nullText).toString("latin1"));
  let unclearNulls: number[] = [];
  const parser = parse({
    delimiter,
    encoding: "latin1",
    record_delimiter: [...dialect.lineEndings],
    quote: hasQuotes && '"',
    ltrim: isPadded,
    relax_column_count: true,
    max_record_size: maxRowBytes,
    cast(cell, { quoting, index }) {
      if (quoting) return cell === "" && nullText === "" ? null : cell;
      if (isNullUnclear && (cell === "NULL" || cell === "null")) unclearNulls.push(index);
      return nulls.includes(cell) ? null : cell;
    },
    // The parser's own stream drops the rows that it still holds at an error.
    on_record(cells: Cells) {
      onRow({ cells, unclearNulls });
      unclearNulls = [];
      return null;
    },
  });
  parser.on("error", () => {}); // The callback of each write gets it too.
  return parser;
}
