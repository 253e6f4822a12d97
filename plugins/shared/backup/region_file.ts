/**
 * The file of a saved memory region, in the frames of file.ts.
 *
 * The first payload is a `SavedRegion` as MessagePack. Each further one is the next block of the
 * region, or empty for a block of zeros. A frame's count is the size of its block.
 */
import type { FileType } from "./file.ts";

/** The size of each block but the last. */
export const blockBytes: number = 256 * 1024;

/** A saved region. */
export const regionFile: FileType = {
  magic: new TextEncoder().encode("MYCNETRG"),
  format: "saved region",
  noun: "saved region",
  command: "mycnet memory save",
  hint: "A file from `mycnet backup` holds no regions.",
};
