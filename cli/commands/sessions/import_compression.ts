/** Reads a file that is compressed with gzip, and recognizes the formats that are not read. */
import { Buffer } from "node:buffer";
import { pipeline, Readable } from "node:stream";
import { createGunzip } from "node:zlib";
import { codeOf, MycnetError, textOf } from "../../../core/mod.ts";

/** How a file starts, in hexadecimal, by the program that decompresses it. */
const signatures = {
  gzip: /^1f8b08/,
  zstd: /^28b52ffd/,
  xz: /^fd377a585a00/,
  bzip2: /^425a683[1-9]314159265359/,
  lz4: /^04224d18/,
};
const signatureBytes = 10;

/**
 * Yields a file's bytes, decompressed if it starts as gzip.
 * @throws `usage` for another compression; `corrupted` if the gzip is truncated or damaged.
 */
export async function* decompressed(
  stream: AsyncIterable<Uint8Array>,
  file: string,
): AsyncGenerator<Uint8Array> {
  const { start, chunks } = await withStart(stream, signatureBytes);
  const hex = start.toString("hex", 0, signatureBytes);
  const [program] = Object.entries(signatures).find(([, it]) => it.test(hex)) ?? [];
  const name = file === "-" ? "standard input" : file;
  const all = chunks(start);
  if (program === undefined) return yield* all;
  if (program === "gzip") return yield* gunzipped(all, name);
  await all.next();
  await all.return(undefined);
  throw new MycnetError("usage", `${name} is compressed with ${program}`, {
    remedy:
      `Decompress it into the import: \`${program} -dc FILE | mycnet sessions import TYPE -\`.`,
  });
}

/** `DecompressionStream` would refuse a file of several members, as `cat` and bgzip write them. */
async function* gunzipped(chunks: AsyncIterable<Uint8Array>, name: string): AsyncGenerator<Buffer> {
  try {
    // A failure of the pipeline is also thrown by its last stream.
    yield* pipeline(Readable.from(chunks), createGunzip(), () => {});
  } catch (error) {
    if (!codeOf(error)?.startsWith("Z_")) throw error;
    throw new MycnetError("corrupted", `${name} is truncated or damaged gzip: ${textOf(error)}`, {
      remedy: "Copy or export the file again.",
    });
  }
}

/**
 * Reads at least `bytes` of a stream, unless it ends first. `chunks` yields its argument, which
 * stands for that start, and then the rest.
 */
export async function withStart(
  stream: AsyncIterable<Uint8Array>,
  bytes: number,
): Promise<{ start: Buffer; chunks(start: Uint8Array): AsyncGenerator<Uint8Array> }> {
  const iterator = stream[Symbol.asyncIterator]();
  const pieces: Uint8Array[] = [];
  let length = 0;
  while (length < bytes) {
    const { done, value } = await iterator.next();
    if (done) break;
    pieces.push(value);
    length += value.length;
  }
  async function* chunks(start: Uint8Array): AsyncGenerator<Uint8Array> {
    try {
      yield start;
      yield* { [Symbol.asyncIterator]: () => iterator };
    } finally {
      await iterator.return?.();
    }
  }
  return { start: Buffer.concat(pieces), chunks };
}
