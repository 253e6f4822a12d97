/**
 * Framing: the 12-byte header, message types, message prefixes, and frame readers and writers.
 * @module
 */
export * from "./format.ts";
export * from "./prefix.ts";
export * from "./types.ts";
export * from "./fragment.ts";
export * from "./writer.ts";
export * from "./reader.ts";
