/**
 * Logging for a node that the command line runs.
 *
 * LogTape is configured only here, so that libraries which use it log to the same stream. Lines go
 * to standard error, as text or JSON.
 */
import {
  configure,
  dispose,
  getJsonLinesFormatter,
  getLogger,
  type LogRecord,
} from "@logtape/logtape";
import {
  type LogFields,
  type LogLevel,
  type LogSink,
  printable,
  printableStack,
} from "../core/mod.ts";
import type { CliWriter } from "./io.ts";

/** The format of log lines. */
export type LogFormat = "text" | "json";

/** All formats. */
export const logFormats: readonly LogFormat[] = ["text", "json"];

/** All levels, lowest first. */
export const logLevels: readonly LogLevel[] = ["debug", "info", "warn", "error"];

/** A log sink that is open until disposed. */
export interface OpenLog extends AsyncDisposable {
  readonly sink: LogSink;
}

/** LogTape's names where they differ from ours. */
const tapeLevel = { debug: "debug", info: "info", warn: "warning", error: "error" } as const;

/** Formats a field's value: bare if it is simple, and otherwise as JSON. */
function fieldText(value: unknown): string {
  if (typeof value === "string" && /^[\w.:/@+-]+$/.test(value)) return value;
  if (typeof value === "number" && Math.abs(value) >= 1) return `${Number(value.toFixed(3))}`;
  try {
    return JSON.stringify(value) ?? String(value);
  } catch {
    return String(value);
  }
}

/** `2025-01-31T12:00:00.000Z info  node-1 peer up peer=b`, with a stack on lines of its own. */
export function textLine({ timestamp, level, message, properties }: LogRecord): string {
  const { stack, ...fields } = properties;
  const parts = Object.entries(fields).filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}=${fieldText(value)}`);
  const head = [
    new Date(timestamp).toISOString(),
    (level === "warning" ? "warn" : level).padEnd(5),
    message.map(String).join(""),
    ...parts,
  ].map(printable).join(" ");
  if (level !== "error" || typeof stack !== "string") return `${head}\n`;
  return `${head}\n${printableStack(stack)}\n`;
}

/** The reserved keys of a JSON log line. */
const reservedKeys = new Set(["@timestamp", "level", "message", "logger"]);

/** Appends `_` to field names that collide with a reserved key. */
function properties(fields: LogFields): Record<string, unknown> {
  const entries = Object.entries(fields);
  return Object.fromEntries(
    entries.map(([name, value]) => [reservedKeys.has(name) ? `${name}_` : name, value]),
  );
}

/** Configures LogTape and returns the sink for a host's log. `level` applies to libraries. */
export async function openLog(
  stderr: CliWriter,
  wallTime: () => number,
  level: LogLevel,
  format: LogFormat,
): Promise<OpenLog> {
  const jsonLine = getJsonLinesFormatter({ properties: "flatten" });
  const line = format === "json" ? jsonLine : textLine;
  await configure({
    reset: true,
    sinks: { stderr: (record) => stderr.write(line(record)) },
    loggers: [
      { category: [], lowestLevel: tapeLevel[level], sinks: ["stderr"] },
      // The node filters by its own level, which operators can change at run time.
      { category: ["mycnet"], lowestLevel: "debug", sinks: ["stderr"], parentSinks: "override" },
      { category: ["logtape", "meta"], lowestLevel: "error", sinks: ["stderr"] },
    ],
  });
  const logger = getLogger(["mycnet"]);
  return {
    sink(level, message, fields) {
      // Emitted verbatim, because our messages are not LogTape templates.
      logger.emit({
        level: tapeLevel[level],
        message: [message],
        rawMessage: message,
        timestamp: wallTime(),
        properties: properties(fields),
      });
    },
    [Symbol.asyncDispose]: () => dispose(),
  };
}
