/** Chunk compression with zstd at level 1. */
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib";
import type { PageCompression } from "@mycnet/protocols/pages";

/**
 * The throughput of compressing and decompressing typical pages, in bytes per second. Faster paths
 * do better without.
 */
export const zstdRate = 250e6;

export const zstd: PageCompression = {
  compress: (bytes) =>
    zstdCompressSync(bytes, { params: { [constants.ZSTD_c_compressionLevel]: 1 } }),
  decompress: (bytes, length) =>
    zstdDecompressSync(bytes, {
      maxOutputLength: length,
      params: { [constants.ZSTD_d_windowLogMax]: 19 },
    }),
};
