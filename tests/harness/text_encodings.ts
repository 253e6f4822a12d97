/** The ways in which editors and shells save the same text. */
import { Buffer } from "node:buffer";

const crlf = (text: string): string => text.replaceAll("\n", "\r\n");

/** Encoders by name. Each result must be read like the plain UTF-8 text. */
export const savedForms: Readonly<Record<string, (text: string) => Uint8Array<ArrayBuffer>>> = {
  "UTF-8 with a BOM": (text) => Buffer.from(`\ufeff${text}`),
  "CRLF": (text) => Buffer.from(crlf(text)),
  "PowerShell's UTF-16": (text) => Buffer.from(`\ufeff${crlf(text)}`, "utf16le"),
  "UTF-16BE": (text) => Buffer.from(`\ufeff${text}`, "utf16le").swap16(),
};
