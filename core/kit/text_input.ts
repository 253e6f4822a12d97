/**
 * Reads the text that users supply: files, standard input, environment variables and request bodies.
 * The lint rule `house/one-reader` keeps other code from reading these directly.
 *
 * Text is UTF-8, or UTF-16 with a byte order mark. Other encodings cannot be told apart, so they are
 * refused rather than guessed. Errors name the source and line, and never quote the text, which may be a
 * secret. Line endings are left to each format's parser.
 */
import { Buffer } from "node:buffer";
import { type ErrorCode, MycnetError } from "../kernel/errors.ts";

/** The encodings of text. */
export type Encoding = "utf-8" | "utf-16le" | "utf-16be";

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

function decodersFor(fatal: boolean): Record<Encoding, TextDecoder> {
  return {
    "utf-8": new TextDecoder("utf-8", { fatal }),
    "utf-16le": new TextDecoder("utf-16le", { fatal }),
    "utf-16be": new TextDecoder("utf-16be", { fatal }),
  };
}

/** These are shared, since making a decoder takes longer than decoding a request. */
const decoders = { strict: decodersFor(true), lossy: decodersFor(false) };

/** The encoding that a text's byte order mark names, or else UTF-8. */
export function encodingOf(start: Uint8Array): Encoding {
  if (start[0] === 0xff && start[1] === 0xfe) return "utf-16le";
  if (start[0] === 0xfe && start[1] === 0xff) return "utf-16be";
  return "utf-8";
}

/** Why a text with a NUL character is refused. Such bytes are valid UTF-8, but no text has them. */
export const nulProblem = "has NUL bytes, as UTF-16 without a byte order mark and UTF-32 do";

/**
 * Decodes a text, and removes its byte order mark.
 * @param source names the input in errors, such as a path.
 */
export function decodeText(bytes: Uint8Array, source: string, options: DecodeOptions = {}): string {
  const { code = "config_unreadable", lossy = false } = options;
  const refusal = (problem: string): MycnetError =>
    new MycnetError(code, `${source} ${problem}`, {
      remedy: "Save it as UTF-8, or convert it with `iconv -f <its encoding> -t utf-8`.",
    });
  const encoding = encodingOf(bytes);
  let text: string;
  try {
    text = decoders[lossy ? "lossy" : "strict"][encoding].decode(bytes);
  } catch {
    const [validStart] = decoders.lossy[encoding].decode(bytes).split("\ufffd", 1);
    if (validStart.includes("\0")) throw refusal(nulProblem);
    throw refusal(`is not valid ${encoding.toUpperCase()} (line ${validStart.split("\n").length})`);
  }
  if (!lossy && text.includes("\0")) throw refusal(nulProblem);
  return text;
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
