/** Reads CSV of any length as the lines of an import. */
import { Buffer, isUtf8 } from "node:buffer";
import { MycnetError, type TextLine, textOf } from "../../../core/mod.ts";
import { checkNamedColumns, Columns, hasKeyColumn, type RowRules } from "./import_columns.ts";

/** The parser gets bytes as Latin-1, so that a cell which is not UTF-8 fails alone. */
type Cells = (string | null)[];
type Row = { readonly number: number } & ({ readonly cells: Cells } | { readonly problem: string });

/** How a file is written. */
interface Dialect {
  readonly delimiter: string;
  readonly hasCrlf: boolean;
  /** True if a space follows each delimiter of the header. */
  readonly isPadded: boolean;
  /** True if its first line names the delimiter, as in `sep=;`. */
  readonly hasHint: boolean;
}

const delimiters = [",", ";", "\t", "|"];
const syntaxProblems: Readonly<Record<string, string>> = {
  CSV_QUOTE_NOT_CLOSED: "a quote is never closed",
  CSV_MAX_RECORD_SIZE: "the row is too long, or a quote is never closed",
};
const strayQuote = "it has a stray quote; put the cell in quotes, and double those within it";

/**
 * Yields a line for each row that is not empty.
 * @param head the start of the file, as Latin-1.
 * @throws `invalid_argument` for a header that does not fit the schema.
 */
export async function* csvLines(
  chunks: AsyncIterable<Uint8Array>,
  head: string,
  given: RowRules,
  maxRowBytes: number,
): AsyncGenerator<TextLine> {
  const dialect = dialectOf(head);
  const mayGroupWithPoint = dialect.delimiter === ";" || dialect.delimiter === "\t";
  const conventions = { ...given.conventions, mayGroupWithPoint };
  let columns: Columns | undefined;
  for await (const row of rowsOf(chunks, dialect, maxRowBytes)) {
    const { number } = row;
    try {
      if ("problem" in row) throw new Error(row.problem);
      if (row.cells.every((it) => !it?.trim()) || (dialect.hasHint && number === 1)) continue;
      const cells = row.cells.map((it, at) => it && decodeCell(it, at, dialect));
      if (columns !== undefined) yield { number, text: columns.lineOfCells(cells) };
      else columns = columnsOf(cells, { ...given, conventions });
    } catch (error) {
      if (columns !== undefined) yield { number, problem: textOf(error) };
      else throw new MycnetError("invalid_argument", `line ${number}: ${textOf(error)}`);
    }
  }
}

function columnsOf(header: Cells, rules: RowRules): Columns {
  const names = header.map((it) => it?.trim() ?? "");
  // A line without the keys' column is no header, which is the more useful error.
  if (hasKeyColumn(rules, names)) checkNamedColumns(rules, names);
  return new Columns(names, rules);
}

/** The delimiter is the most frequent one in the header. */
function dialectOf(head: string): Dialect {
  const unquoted = head.replace(/"[^"]*"/g, "x");
  const hasCrlf = /\r\n?|\n/.exec(unquoted)?.[0] === "\r\n";
  const hint = /^sep=([,;\t|])[\r\n]/.exec(head)?.[1];
  const header = unquoted.split(/[\r\n]/).find((it) => /[^\s,;|]/.test(it)) ?? "";
  const countOf = (delimiter: string): number => header.split(delimiter).length;
  const [mostFrequent] = delimiters.toSorted((a, b) => countOf(b) - countOf(a));
  const delimiter = hint ?? mostFrequent;
  const isPadded = countOf(delimiter) > 1 && countOf(`${delimiter} `) === countOf(delimiter);
  return {
    delimiter,
    hasCrlf,
    isPadded: isPadded && delimiter !== "\t",
    hasHint: hint !== undefined,
  };
}

function decodeCell(cell: string, at: number, { hasCrlf }: Dialect): string {
  // What converts a file's line endings converts those within its cells too.
  const text = hasCrlf ? cell.replaceAll("\r\n", "\n") : cell;
  if (!/[\x80-\xff]/.test(text)) return text;
  const bytes = Buffer.from(text, "latin1");
  if (isUtf8(bytes)) return bytes.toString();
  throw new Error(`column ${at + 1} is not valid text; save the file as UTF-8`);
}

/** A syntax error is the last row, since nobody can tell where the next one starts. */
async function* rowsOf(
  chunks: AsyncIterable<Uint8Array>,
  { delimiter, isPadded }: Dialect,
  maxRowBytes: number,
): AsyncGenerator<Row> {
  const { parse } = await import("csv-parse");
  const rows: Row[] = [];
  let number = 1;
  const parser = parse({
    delimiter,
    encoding: "latin1",
    record_delimiter: ["\r\n", "\n", "\r"],
    ltrim: isPadded,
    relax_column_count: true,
    max_record_size: maxRowBytes,
    cast: (cell, { quoting }) => cell === "" && !quoting ? null : cell,
    // The parser's own stream drops the rows that it still holds at an error.
    on_record(cells: Cells) {
      rows.push({ number, cells });
      number++;
      for (const cell of cells) number += cell?.match(/\r\n?|\n/g)?.length ?? 0;
      return null;
    },
  });
  parser.on("error", () => {}); // The callback of each write gets it too.
  const feed = (chunk?: Uint8Array): Promise<unknown> =>
    new Promise((resolve) => chunk ? parser.write(chunk, resolve) : parser.end(resolve));
  let error: unknown;
  for await (const chunk of chunks) {
    error = await feed(chunk);
    yield* rows.splice(0);
    if (error) break;
  }
  error ||= await feed();
  yield* rows;
  if (!error) return;
  const { code, index } = error as { code: string; index: number };
  const problem = syntaxProblems[code] ?? strayQuote;
  yield { number, problem: `column ${index + 1}: ${problem}. The rest of the file was not read` };
}
