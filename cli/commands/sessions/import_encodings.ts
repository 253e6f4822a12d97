/** Reads files in an encoding that the user names. Legacy code pages cannot be told apart. */
import { MycnetError, type TextLine } from "../../../core/mod.ts";

/** The remedy for text that is not UTF-8. */
export const encodingHint = "name the file's encoding, such as --encoding windows-1252";

/** Names the option in the problems of `readLines`. */
export async function* withEncodingHints(lines: AsyncIterable<TextLine>): AsyncGenerator<TextLine> {
  for await (const line of lines) {
    if ("text" in line) {
      yield line;
      continue;
    }
    const problem = line.problem.replace("save the file as UTF-8", `$&, or ${encodingHint}`);
    yield { ...line, problem };
  }
}

/** Returns the standard name of an encoding. @throws `usage` for an unknown one. */
export function checkedEncoding(label: string): string {
  try {
    return new TextDecoder(label).encoding;
  } catch {
    const message = `--encoding: expected a name such as windows-1252, not "${label}"`;
    throw new MycnetError("usage", message);
  }
}
