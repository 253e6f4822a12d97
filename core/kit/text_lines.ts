/** Reads a user's text of any length line by line, in the encodings of text_input.ts. */
import { Buffer, isUtf8 } from "node:buffer";
import { MycnetError } from "../kernel/errors.ts";
import { encodingOf, nulProblem } from "./text_input.ts";

/** A line without its ending, or why it cannot be read. */
export type TextLine =
  & { readonly number: number }
  & ({ readonly text: string } | { readonly problem: string });

const newline = 0x0a;

/** Yields the lines that are not blank. It holds at most `maxBytes` of a line in memory. */
export async function* readLines(
  stream: AsyncIterable<Uint8Array>,
  maxBytes: number,
): AsyncGenerator<TextLine> {
  for await (const lines of readLineBatches(stream, maxBytes)) yield* lines;
}

/** Like {@linkcode readLines}, but yields the lines that each chunk completes together. */
export async function* readLineBatches(
  stream: AsyncIterable<Uint8Array>,
  maxBytes: number,
): AsyncGenerator<TextLine[]> {
  let pieces: Uint8Array[] = [];
  let bytes = 0;
  let number = 1;
  const add = (piece: Uint8Array): void => {
    bytes += piece.length;
    if (bytes <= maxBytes) pieces.push(piece);
  };
  function* finish(): Generator<TextLine> {
    const line = Buffer.concat(pieces);
    const text = line.toString().trim(); // That removes a byte order mark too.
    if (text.includes("\0")) yield { number, problem: `it ${nulProblem}; save the file as UTF-8` };
    else if (text.includes("\r")) {
      yield { number, problem: "it has a CR without an LF; save the file with LF or CRLF endings" };
    } else if (bytes > maxBytes) yield { number, problem: `it is longer than ${maxBytes} bytes` };
    else if (!isUtf8(line)) {
      yield { number, problem: "it is not valid text; save the file as UTF-8" };
    } else if (text !== "") yield { number, text };
    pieces = [];
    bytes = 0;
    number++;
  }
  for await (let chunk of asUtf8(stream)) {
    const lines: TextLine[] = [];
    for (let end = chunk.indexOf(newline); end >= 0; end = chunk.indexOf(newline)) {
      add(chunk.subarray(0, end));
      lines.push(...finish());
      chunk = chunk.subarray(end + 1);
    }
    add(chunk);
    yield lines;
  }
  yield [...finish()];
}

/**
 * Converts a stream to UTF-8. One that is in UTF-8 already passes unchecked, so that an invalid
 * line can fail alone.
 * @param named a label of the Encoding Standard. Default: by the byte order mark.
 * @throws `invalid_argument` for bytes that are not in the encoding.
 */
export async function* asUtf8(
  stream: AsyncIterable<Uint8Array>,
  named?: string,
): AsyncGenerator<Uint8Array> {
  let decoder: TextDecoder | undefined;
  for await (const chunk of stream) {
    decoder ??= new TextDecoder(named ?? encodingOf(chunk), { fatal: true });
    yield decoder.encoding === "utf-8" ? chunk : convert(decoder, chunk);
  }
  if (decoder !== undefined) yield convert(decoder);
}

/** @param chunk undefined at the end of the stream. */
function convert(decoder: TextDecoder, chunk?: Uint8Array): Uint8Array {
  try {
    return Buffer.from(decoder.decode(chunk, { stream: chunk !== undefined }));
  } catch {
    throw new MycnetError("invalid_argument", `the input is not valid ${decoder.encoding}`);
  }
}
