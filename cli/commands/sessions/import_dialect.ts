/** Recognizes how a table is written: where its header is, its delimiter, and its escapes. */
import { Buffer } from "node:buffer";
import { hasKeyColumn, type RowRules } from "./import_columns.ts";
import { isEnclosed, mysqlEscapes, unescapeMysql } from "./import_mysql.ts";

/** What the user has said about a table's syntax. */
export interface TableOptions {
  /** `postgres` is the text format of `COPY`. It and `mysql` have backslash escapes. */
  readonly format: "csv" | "postgres" | "mysql" | undefined;
  /** The text of a cell that stands for null. */
  readonly nullText: string | undefined;
}

/** How a file is written. */
export interface Dialect extends TableOptions {
  readonly delimiter: string;
  readonly hasCrlf: boolean;
  /** What ends a row. */
  readonly lineEndings: readonly string[];
  /** True if a space follows each delimiter of the header. */
  readonly isPadded: boolean;
  /** What precedes the header, such as a title or `sep=;`. */
  readonly preamble: string;
  /** True if nothing shows whether a backslash starts an escape. */
  readonly mayHaveEscapes: boolean;
  /** Set if nothing shows that the file is not MySQL's: finds the escapes that it would have then. */
  readonly possibleEscapes: RegExp | undefined;
  /** False if a quote is a character like any other. */
  readonly hasQuotes: boolean;
  /** True if nothing shows whether a cell `NULL` without quotes is a text. */
  readonly isNullUnclear: boolean;
}

const delimiters = [",", ";", "\t", "|"];
/** The header is searched for in so many rows, and so many bytes. */
const maxTitleRows = 50;
const maxSearchedBytes = 64 * 1024;
/** A row with its line ending. It goes on through the line breaks of a quoted cell. */
const rawRow = /(?:(?<=^|[,;\t|] ?)(?:"[^"]*")+|[^\r\n])*(?:\r\n?|\n|$)/gm;
const copyNull = /(?<=^|\t)\\N(?=\t|$)/gm;
/** The escapes that `COPY TO` writes, and its end marker. */
const copyEscape = /\\[\\bfnrtv]|^\\\.$/gm;
/** The start of a Windows path, whose backslash `COPY` would double, or CSV's doubled quote. */
const unlikeCopy = /(?<=^|\t)(?:[C-H]:\\[a-z]|"[^"\t\r\n]+"")/m;
const escapedCharacters: Readonly<Record<string, string>> = {
  b: "\b",
  f: "\f",
  n: "\n",
  r: "\r",
  t: "\t",
  v: "\v",
};

/** @param head the start of the file, as Latin-1. */
export function dialectOf(head: string, rules: RowRules, options: TableOptions): Dialect {
  const start = head.slice(0, maxSearchedBytes);
  const rows = start.matchAll(rawRow).take(maxTitleRows).map(([it]) => it).toArray();
  const hint = /^sep=([,;\t|])[\r\n]/.exec(head)?.[1];
  const headerAt = findHeader(rows, hint, rules);
  const header = rows[headerAt].replace(/"[^"]*"/g, "x");
  const delimiter = hint ?? delimiterOf(header);
  const countOf = (text: string): number => header.split(text).length - 1;
  const isPadded = countOf(delimiter) > 0 && countOf(`${delimiter} `) === countOf(delimiter);
  // The head may end within an escape.
  const mayBeCopy = options.format === undefined && delimiter === "\t" &&
    !rows[headerAt].includes('"') && !hasOtherBackslash(head.replace(/\\$/, ""));
  const isCopy = mayBeCopy && options.nullText === undefined && head.search(copyNull) >= 0;
  const format = isCopy ? "postgres" : options.format;
  const escapes = mysqlEscapes(delimiter, delimiter === "\t" && !rows[headerAt].includes('"'));
  const mayBeMysql = format === undefined && !unlikeCopy.test(head) &&
    !head.replace(escapes, "").includes("\\");
  const preamble = rows.slice(0, headerAt).join("");
  const bodyAt = preamble.length + rows[headerAt].length;
  // MySQL's server writes \N, but its client writes NULL.
  const showsNull = format === "mysql" ? /(?<!\\)\\N/.test(head) : format !== undefined;
  return {
    format,
    nullText: options.nullText,
    delimiter,
    hasCrlf: header.endsWith("\r\n"),
    lineEndings: lineEndingsOf(header, format),
    isPadded: isPadded && delimiter !== "\t",
    preamble,
    mayHaveEscapes: mayBeCopy && !isCopy && !unlikeCopy.test(head),
    possibleEscapes: mayBeMysql ? escapes : undefined,
    hasQuotes: format === "mysql" ? isEnclosed(head, bodyAt, delimiter) : format !== "postgres",
    isNullUnclear: options.nullText === undefined && !showsNull,
  };
}

/** MySQL escapes only its own line ending. It leaves a CR in a text as it is. */
function lineEndingsOf(header: string, format: Dialect["format"]): string[] {
  if (format === "mysql") return [header.endsWith("\r\n") ? "\r\n" : "\n"];
  return header.endsWith("\n") ? ["\r\n", "\n"] : ["\r\n", "\n", "\r"];
}

/** The header is the first row that has the keys' column, if the rows above it are narrower. */
function findHeader(rows: readonly string[], hint: string | undefined, rules: RowRules): number {
  const cells = rows.map((row) =>
    Buffer.from(row, "latin1").toString().split(hint ?? delimiterOf(row))
      .map((it) => it.replaceAll('"', "").trim()).filter((it) => it !== "")
  );
  const headerAt = cells.findIndex((names, at) =>
    hasKeyColumn(rules, names) && (names.length > 1 || cells.every((it) => it.length <= 1)) &&
    rows.slice(0, at).every((it) => isTitle(it, hint ?? delimiterOf(rows[at]), names.length))
  );
  if (headerAt >= 0) return headerAt;
  const firstAt = cells.findIndex((it, at) => it.length > 0 && (hint === undefined || at > 0));
  const fallbackAt = Math.max(firstAt, hint === undefined ? 0 : 1);
  const first = cells[fallbackAt] ?? [];
  if (first.length > 1 || hasKeyColumn(rules, first)) return fallbackAt;
  // The import will fail, and should list the header's names instead of a title.
  return Math.max(fallbackAt, cells.findIndex((it) => it.length > 1));
}

function isTitle(row: string, delimiter: string, headerWidth: number): boolean {
  const cells = row.replace(/"[^"]*"/g, "x").split(delimiter).filter((it) => it.trim() !== "");
  return cells.length < Math.max(2, headerWidth);
}

/** The delimiter is the most frequent one outside quotes. */
function delimiterOf(row: string): string {
  const unquoted = row.replace(/"[^"]*"/g, "x");
  const countOf = (delimiter: string): number => unquoted.split(delimiter).length;
  return delimiters.toSorted((a, b) => countOf(b) - countOf(a))[0];
}

function hasOtherBackslash(text: string): boolean {
  return text.replace(copyNull, "").replace(copyEscape, "").includes("\\");
}

/** Resolves the escapes of a cell. @throws if it is not clear whether it has any. */
export function unescapeCell(cell: string, dialect: Dialect): string {
  const { format, nullText, mayHaveEscapes, possibleEscapes } = dialect;
  if (format === "csv" || !cell.includes("\\")) return cell;
  if (format === "mysql") return unescapeMysql(cell);
  if (format === "postgres") return unescapeCopy(cell);
  if (mayHaveEscapes && !hasOtherBackslash(cell)) {
    throw new Error(
      "may have an escape of PostgreSQL's COPY or of MySQL; set --format to postgres, mysql or csv",
    );
  }
  if (cell === "\\N" && nullText === undefined) {
    throw new Error(
      "is \\N; set --format mysql or --null '\\N' to read that as null, or --format csv to keep it",
    );
  }
  // A quote that no backslash precedes was doubled, as only CSV does.
  if (possibleEscapes !== undefined && !/[\\"]/.test(cell.replace(possibleEscapes, ""))) {
    throw new Error("may have an escape of MySQL; set --format to mysql or csv");
  }
  return cell;
}

function unescapeCopy(cell: string): string {
  if (cell.replace(/\\./gs, "").endsWith("\\")) {
    throw new Error(
      "ends in a backslash, as MySQL writes a tab or a line break; set --format mysql",
    );
  }
  return cell.replace(/\\([0-7]{1,3}|x[\da-f]{1,2}|.)/gis, unescaped);
}

function unescaped(_escape: string, code: string): string {
  if (/^[0-7]/.test(code)) return String.fromCharCode(parseInt(code, 8) & 0xff);
  if (code.length > 1) return String.fromCharCode(parseInt(code.slice(1), 16));
  return escapedCharacters[code] ?? code;
}
