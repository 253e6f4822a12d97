/**
 * The command line's I/O: output, input, environment and signals. All commands use it, so that
 * tests can replace the terminal.
 */
import { codeOf, readEnvIfAllowed, readTextStream } from "../core/mod.ts";

/** An output stream. Writing never throws, because a pipe or terminal may close at any moment. */
export interface CliWriter {
  write(text: string): void;
  /** Like `write`, for binary data. */
  writeBytes?(bytes: Uint8Array): void;
  readonly isTerminal: boolean;
  /** The current height of the terminal, if known. */
  readonly rows?: number | undefined;
  /** True once a write has failed. Later writes are dropped. */
  readonly broken: boolean;
  /** True if the write failed for lack of space, and not because the reader has exited. */
  readonly isDiskFull?: boolean;
}

/** The signals that end a program. */
export type CliSignal = "SIGINT" | "SIGTERM" | "SIGHUP";

/** The command line's interface to its process, apart from files and the network. */
export interface CliIo {
  readonly stdout: CliWriter;
  readonly stderr: CliWriter;
  /** Reading locks the stream. */
  readonly stdin: ReadableStream<Uint8Array>;
  /** True if standard input is a terminal, so that a command may ask a question. */
  readonly isInteractive?: boolean;
  /** An environment variable; undefined if it is unset, empty or not permitted. */
  env(name: string): string | undefined;
  /** The working directory, absolute. */
  readonly cwd: string;
  /** Calls the handler for each signal until disposed. Meanwhile signals do not end the process. */
  onSignal(handler: (signal: CliSignal) => void): Disposable;
}

/** Reads all of standard input as text. @throws `too_large`, or `usage` for another encoding. */
export function readStdin(io: CliIo, maxBytes: number): Promise<string> {
  return readTextStream(io.stdin, "standard input", { maxBytes, code: "usage" });
}

/** A file descriptor as Deno wraps it. */
export interface RawOutput {
  writeSync(bytes: Uint8Array): number;
  isTerminal(): boolean;
}

/** A writer that swallows every failure and remembers it. */
export function safeWriter(output: RawOutput): CliWriter {
  const encoder = new TextEncoder();
  let broken = false;
  let isDiskFull = false;
  let isTerminal = false;
  try {
    isTerminal = output.isTerminal();
  } catch {
    // A closed descriptor is no terminal.
  }
  const writeBytes = (bytes: Uint8Array): void => {
    if (broken) return;
    try {
      while (bytes.length > 0) bytes = bytes.subarray(output.writeSync(bytes));
    } catch (error) {
      isDiskFull = ["ENOSPC", "EDQUOT", "EFBIG"].includes(codeOf(error) ?? "");
      broken = true;
    }
  };
  return {
    isTerminal,
    get rows() {
      try {
        return Deno.consoleSize().rows || undefined;
      } catch {
        return undefined;
      }
    },
    get broken() {
      return broken;
    },
    get isDiskFull() {
      return isDiskFull;
    },
    write: (text) => writeBytes(encoder.encode(text)),
    writeBytes,
  };
}

const signals: readonly CliSignal[] = ["SIGINT", "SIGTERM", "SIGHUP"];

/** Returns the I/O of the current Deno process. */
export function denoIo(): CliIo {
  return {
    stdout: safeWriter(Deno.stdout),
    stderr: safeWriter(Deno.stderr),
    get stdin() {
      return Deno.stdin.readable;
    },
    get isInteractive() {
      return Deno.stdin.isTerminal();
    },
    env: readEnvIfAllowed,
    get cwd() {
      return Deno.cwd();
    },
    onSignal(handler) {
      const undo: (() => void)[] = [];
      for (const signal of signals) {
        const listener = () => handler(signal);
        try {
          Deno.addSignalListener(signal, listener);
          undo.push(() => Deno.removeSignalListener(signal, listener));
        } catch {
          // Not every system has every signal.
        }
      }
      return {
        [Symbol.dispose]() {
          for (const remove of undo.splice(0)) remove();
        },
      };
    },
  };
}
