/** Thrown for text that looks like a value, but has no single exact reading. */
export class UnclearValue extends Error {}
