/** Reads files in an encoding that the user names. Legacy code pages cannot be told apart. */
import { Buffer } from "node:buffer";
import { MycnetError, type TextLine } from "../../../core/mod.ts";

/** The remedy for text that is not UTF-8. */
export const encodingHint = "name the file's encoding, such as --encoding windows-1252";

/** Names the option in the problems of `readLines`. */
export async function* withEncodingHints(lines: AsyncIterable<TextLine>): AsyncGenerator<TextLine> {
  for await (const line of lines) {
    if ("text" in line) yield line;
    else {yield {
        ...line,
        problem: line.problem.replace("save the file as UTF-8", `$&, or ${encodingHint}`),
      };}
  }
}

/** Converts a stream to UTF-8. @throws `usage` for an unknown encoding, or bytes that are not in it. */
export async function* transcoded(
  stream: AsyncIterable<Uint8Array>,
  encoding: string,
): AsyncGenerator<Uint8Array> {
  let decoder: TextDecoder;
  try {
    decoder = new TextDecoder(encoding, { fatal: true });
  } catch {
    throw new MycnetError(
      "usage",
      `--encoding: expected a name such as windows-1252, not "${encoding}"`,
    );
  }
  const convert = (chunk?: Uint8Array): Uint8Array => {
    try {
      return Buffer.from(decoder.decode(chunk, { stream: chunk !== undefined }));
    } catch {
      throw new MycnetError("usage", `--encoding: the file is not valid ${encoding}`);
    }
  };
  for await (const chunk of stream) yield convert(chunk);
  yield convert();
}
