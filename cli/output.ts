/**
 * Prints lines, tables, JSON and errors. Colour is used only on a terminal, and not with NO_COLOR
 * (https://no-color.org).
 */
import { styleText } from "node:util";
import {
  codeOf,
  type ErrorCode,
  errorCodes,
  partsOf,
  printable,
  printableJson,
  textOf,
} from "../core/mod.ts";
import type { CliIo, CliWriter } from "./io.ts";

export { printable, printableJson };

/** A text style. */
export type Style = "bold" | "dim" | "red" | "green" | "yellow" | "cyan";

/** The longest cell of a table, in UTF-16 code units: all the tags of a member fit. */
const maxCell = 600;

/** A table cell: untrusted text, optionally with a style. */
export type Cell = string | readonly [style: Style, text: string];

type OutputIo = Pick<CliIo, "stdout" | "stderr" | "env">;

/** The output of one command. */
export class Output {
  /** Whether `--json` was given. */
  readonly json: boolean;
  readonly #io: OutputIo;
  readonly #colour: boolean;

  constructor(io: OutputIo, json: boolean) {
    this.#io = io;
    this.json = json;
    const refused = io.env("NO_COLOR");
    this.#colour = !json && (refused === undefined || refused === "") && io.env("TERM") !== "dumb";
  }

  /** Styles text for standard output. */
  style(style: Style, text: string): string {
    return this.#styled(this.#io.stdout, style, text);
  }

  /** Prints a line. Untrusted text must go through {@linkcode printable} first. */
  line(text = ""): void {
    this.#io.stdout.write(`${text}\n`);
  }

  /** Prints a value as JSON: indented on a terminal, and on one line with `--json` or in a pipe. */
  value(value: unknown): void {
    const wide = !this.json && this.#io.stdout.isTerminal;
    this.line(printableJson(value, wide ? 2 : undefined));
  }

  /** Prints a table with a header and aligned columns. */
  table(head: readonly string[], rows: readonly (readonly Cell[])[]): void {
    const texts = rows.map((row) => row.map((it) => cell(typeof it === "string" ? it : it[1])));
    const widths = head.map((title, at) =>
      Math.max(title.length, ...texts.map((row) => (row[at] ?? "").length))
    );
    const layout = (cells: readonly string[], styled: (text: string, at: number) => string) =>
      cells.map((text, at) => {
        const gap = at === cells.length - 1 ? "" : " ".repeat(widths[at] - text.length + 2);
        return styled(text, at) + gap;
      }).join("").trimEnd();
    this.line(this.style("bold", layout(head, (text) => text)));
    for (const [index, row] of rows.entries()) {
      this.line(layout(texts[index], (text, at) => {
        const it = row[at];
        return typeof it === "string" ? text : this.style(it[0], text);
      }));
    }
  }

  /** Prints a remark on standard error. */
  note(text: string): void {
    this.#io.stderr.write(`${text}\n`);
  }

  /** Prints an error and returns its exit code. */
  fail(error: unknown): number {
    const { code, message, remedy } = describe(error);
    // The extra fields of a failed call's error.
    const { mayHaveRun, errorName: name, data } = partsOf(error, "mayHaveRun", "errorName", "data");
    if (this.json) {
      const shown = { code, message, remedy, mayHaveRun, name, data };
      this.#io.stderr.write(`${printableJson({ error: shown })}\n`);
    } else {
      const stderr = this.#io.stderr;
      stderr.write(`${this.#styled(stderr, "red", "error:")} ${lines(message)}\n`);
      if (data !== undefined) stderr.write(`  ${printable(`${name}: ${JSON.stringify(data)}`)}\n`);
      if (remedy) {
        stderr.write(`  ${this.#styled(stderr, "dim", printable(remedy))}\n`);
      }
    }
    // A service's error code must not be read as a refusal by this node.
    return mayHaveRun === undefined ? exitCodeOf(code) : exitCodes.failed;
  }

  #styled(writer: CliWriter, style: Style, text: string): string {
    if (!this.#colour || !writer.isTerminal) return text;
    return styleText(style, text, { validateStream: false });
  }
}

function cell(text: string): string {
  return printable(text.length > maxCell ? `${text.slice(0, maxCell - 1)}…` : text);
}

/** Sanitizes a message and indents its continuation lines, so that none can pose as our output. */
function lines(message: string): string {
  return message.split("\n").map(printable).join("\n  ");
}

/** Returns an error's code, message and remedy. Its own remedy overrides that of its code. */
function describe(error: unknown): { code: string; message: string; remedy: string | undefined } {
  const code = codeOf(error) ?? "internal";
  const message = textOf(error);
  const own = partsOf(error, "remedy").remedy;
  if (typeof own === "string") return { code, message, remedy: own };
  const known = code !== "internal" && Object.hasOwn(errorCodes, code);
  return { code, message, remedy: known ? errorCodes[code as ErrorCode] : undefined };
}

/** The exit code of an error code. */
export function exitCodeOf(code: string): number {
  switch (code) {
    case "usage":
    case "node_ambiguous":
      return exitCodes.usage;
    case "node_unreachable":
      return exitCodes.unreachable;
    case "unauthenticated":
    case "permission_denied":
    case "host_refused":
      return exitCodes.refused;
    case "cancelled":
      return exitCodes.interrupted;
    default:
      return exitCodes.failed;
  }
}

/** Exit codes of every command. */
export const exitCodes = {
  /** Success. */
  ok: 0,
  /** The command failed. */
  failed: 1,
  /** Invalid arguments. */
  usage: 2,
  /** No node is reachable. */
  unreachable: 3,
  /** The token is invalid or lacks permission. */
  refused: 4,
  /** The node asks to be restarted: EX_TEMPFAIL of sysexits.h. */
  restart: 75,
  /** Ended by a signal. */
  interrupted: 130,
} as const;
