/** Reads text columns as bytes, because node:sqlite ends a text at its first NUL character. */
import type { SqlValue } from "../../../../core/mod.ts";

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Returns the SQL that selects a column for {@linkcode readText}. */
export function selectText(column: string): string {
  return `CAST(${column} AS BLOB) AS ${column}`;
}

/** Returns the text of a column that {@linkcode selectText} has selected. */
export function readText(value: SqlValue): string | null {
  return value === null ? null : decoder.decode(value as Uint8Array);
}
