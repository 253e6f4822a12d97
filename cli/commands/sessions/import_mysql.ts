/**
 * The backslash escapes of MySQL's and MariaDB's `SELECT … INTO OUTFILE`, and of their client's
 * `--batch`. A backslash may precede a quote, a delimiter or a line break, which CSV cannot express.
 */
import { Buffer } from "node:buffer";

const escapedCharacters: Readonly<Record<string, string>> = {
  0: "\0",
  b: "\b",
  n: "\n",
  r: "\r",
  t: "\t",
  Z: "\x1a",
};

/** Returns what finds the escapes that MySQL writes. At the end of a cell, one has been cut in two. */
export function mysqlEscapes(delimiter: string, mayBeBatch: boolean): RegExp {
  const letters = mayBeBatch ? "nt" : "";
  return new RegExp(`\\\\(?:[\\\\"0N\\r\\n${delimiter}${letters}]|$)`, "g");
}

/**
 * True if a file's cells may be in quotes. Otherwise MySQL leaves the quotes in texts as they are.
 * @param bodyAt where the rows start. The header may have been added by hand.
 */
export function isEnclosed(head: string, bodyAt: number, delimiter: string): boolean {
  if (!hasOnlyEnclosingQuotes(head, delimiter)) return false;
  const hasEscapedQuote = head.match(/\\./gs)?.includes('\\"');
  if (hasEscapedQuote || head.slice(0, bodyAt).includes('"')) return true;
  // Where MySQL encloses one text, it encloses all.
  const bare = head.slice(bodyAt).replace(/\\./gs, "").replace(/"[^"]*"?/g, "");
  return !/[^\s\d.,;|:e+-]/.test(bare.replace(/NULL|\\$|N[UL]*$/g, ""));
}

function hasOnlyEnclosingQuotes(head: string, delimiter: string): boolean {
  const edge = `[\\r\\n${delimiter}]`;
  const unescaped = head.replace(/\\./gs, "x");
  const quotedCell = new RegExp(`(?<=^|${edge})"[^"]*"(?=${edge}|$)`, "g");
  // The head may end within a cell.
  const cutCell = new RegExp(`(?<=${edge})"[^"]*$`);
  const rest = unescaped.replace(quotedCell, "");
  return rest !== unescaped && !rest.replace(cutCell, "").includes('"');
}

/** Rewrites each escaped byte that a parser of CSV would act on as `\xHH`. */
export async function* withHexEscapes(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  let pending = "";
  for await (const chunk of chunks) {
    const text = pending + Buffer.from(chunk).toString("latin1");
    pending = "";
    const rewritten = text.replace(/\\(.|$)/gs, (escape, character: string) => {
      if (character === "") {
        pending = escape;
        return "";
      }
      if (character === "N" || character in escapedCharacters) return escape;
      return `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`;
    });
    yield Buffer.from(rewritten, "latin1");
  }
  yield Buffer.from(pending);
}

/** Resolves the escapes of a cell that has passed {@linkcode withHexEscapes}. */
export function unescapeMysql(cell: string): string {
  return cell.replace(
    /\\(x..|.)/gs,
    (_escape, code: string) =>
      code.length > 1
        ? String.fromCharCode(parseInt(code.slice(1), 16))
        : escapedCharacters[code] ?? code,
  );
}
