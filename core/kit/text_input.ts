/**
 * Reads the text that users supply: files, standard input, environment variables and request bodies.
 * The lint rule `house/one-reader` keeps other code from reading these directly.
 *
 * Text is UTF-8 or UTF-16, with or without a byte order mark. Legacy code pages cannot be told apart,
 * so they are refused rather than guessed. Errors name the source and the line, and never quote the
 * text, which may be a secret. Line endings are left to each format's parser.
 */
import { Buffer, isUtf8 } from "node:buffer";
import { type ErrorCode, MycnetError } from "../kernel/errors.ts";

/** How to treat bytes that are not valid text. */
export interface DecodeOptions {
  /** The code of the error. Default: `config_unreadable`. */
  readonly code?: ErrorCode;
  /**
   * Replaces invalid bytes with U+FFFD instead of throwing. Only for formats whose data is ASCII and
   * is validated afterwards, such as PEM, where a Latin-1 comment does no harm.
   */
  readonly lossy?: boolean;
}

const utf8 = new TextDecoder();

/** Detects UTF-16 by its byte order mark, or by two leading ASCII characters. */
export function utf16Of(bytes: Uint8Array): "utf-16le" | "utf-16be" | undefined {
  const a = bytes[0], b = bytes[1], c = bytes[2], d = bytes[3];
  if ((a === 0xff && b === 0xfe) || (a > 0 && b === 0 && c > 0 && d === 0)) return "utf-16le";
  if ((a === 0xfe && b === 0xff) || (a === 0 && b > 0 && c === 0 && d > 0)) return "utf-16be";
  return undefined;
}

function isUtf32(bytes: Uint8Array): boolean {
  if (bytes[0] !== 0xff && bytes[0] !== 0) return false;
  return ["fffe0000", "0000feff"].includes(bytes.subarray(0, 4).toHex());
}

/** Returns the error for bytes that are not valid text. */
export function encodingError(
  source: string,
  problem: string,
  options: DecodeOptions,
): MycnetError {
  return new MycnetError(options.code ?? "config_unreadable", `${source} ${problem}`, {
    remedy: "Save it as UTF-8, or convert it, for example with `iconv -f windows-1252 -t utf-8`.",
  });
}

/**
 * Decodes UTF-8 or UTF-16 and removes the byte order mark.
 * @param source names the input in errors, such as a path.
 */
export function decodeText(bytes: Uint8Array, source: string, options: DecodeOptions = {}): string {
  if (!options.lossy && isUtf32(bytes)) throw encodingError(source, "is UTF-32", options);
  const utf16 = utf16Of(bytes);
  if (utf16 !== undefined) {
    try {
      return new TextDecoder(utf16, { fatal: !options.lossy }).decode(bytes);
    } catch {
      throw encodingError(source, "starts as UTF-16 but is truncated or damaged", options);
    }
  }
  const text = utf8.decode(bytes);
  const at = options.lossy ? -1 : text.indexOf("\ufffd");
  if (at < 0 || isUtf8(bytes)) return text;
  const line = text.slice(0, at).split("\n").length;
  const problem = `is not valid UTF-8 (line ${line}); it may be Latin-1 or Windows-1252`;
  throw encodingError(source, problem, options);
}

/** Reads a text file. File system errors, such as `NotFound`, pass through unchanged. */
export async function readText(
  path: string,
  options: DecodeOptions & { readonly signal?: AbortSignal } = {},
): Promise<string> {
  const { signal } = options;
  return decodeText(await Deno.readFile(path, signal && { signal }), path, options);
}

/** The synchronous form of {@linkcode readText}. */
export function readTextSync(path: string, options?: DecodeOptions): string {
  return decodeText(Deno.readFileSync(path), path, options);
}

/** Reads a stream, such as standard input, to its end. @throws `too_large` above `maxBytes`. */
export async function readTextStream(
  stream: AsyncIterable<Uint8Array>,
  source: string,
  options: DecodeOptions & { readonly maxBytes: number },
): Promise<string> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of stream) {
    size += chunk.length;
    if (size > options.maxBytes) {
      throw new MycnetError("too_large", `${source} is larger than ${options.maxBytes} bytes`);
    }
    chunks.push(chunk);
  }
  return decodeText(Buffer.concat(chunks), source, options);
}

/**
 * Reads an environment variable. A blank one counts as unset, and the carriage return that an
 * environment file from Windows leaves behind is removed.
 * @throws `NotCapable` without the permission.
 */
export function readEnv(name: string): string | undefined {
  const value = Deno.env.get(name);
  return value?.trim() ? value.replace(/\r$/, "") : undefined;
}

/** Like {@linkcode readEnv}, but a variable that this process may not read counts as unset. */
export function readEnvIfAllowed(name: string): string | undefined {
  try {
    return readEnv(name);
  } catch {
    return undefined;
  }
}

/** Like {@linkcode readEnvIfAllowed}, but never prompts for the permission. For optional settings. */
export function readEnvIfGranted(name: string): string | undefined {
  const { state } = Deno.permissions.querySync({ name: "env", variable: name });
  return state === "granted" ? readEnv(name) : undefined;
}

/**
 * Removes the white space and the pair of quotes around a token or key, which `docker --env-file`,
 * `cmd.exe` and copying from a document leave in place. Not for passwords, which may contain quotes.
 */
export function unquote(text: string): string {
  const trimmed = text.trim();
  return /^(".*"|'.*'|`.*`|“.*”|‘.*’)$/s.test(trimmed) ? trimmed.slice(1, -1).trim() : trimmed;
}
