/**
 * Converts keys and states to what PostgreSQL can store. Its text cannot hold U+0000 or a lone
 * surrogate, so those are escaped in keys, and replaced with U+FFFD in states.
 */

/** Matches each escape of a JSON text. The group captures those that `jsonb` refuses. */
const escapes = /\\(?:(u0000|ud[89a-f][\da-f]{2})|.)/g;

/** Returns a key as `text`. Different keys stay different. */
export function keyText(key: string): string {
  return key.replaceAll("\ufffd", "\ufffd\ufffd").replaceAll("\0", "\ufffd0");
}

/** Reverses {@linkcode keyText}. */
export function keyOfText(text: string): string {
  return text.replace(/\ufffd([\ufffd0])/g, (_, mark) => mark === "0" ? "\0" : mark);
}

/** Returns a value as the input of `jsonb`, in forms that SQL can cast. */
export function jsonbText(value: unknown): string {
  return JSON.stringify(value, toPlain).replace(
    escapes,
    (escape, refused) => refused ? "\ufffd" : escape,
  );
}

function toPlain(_name: string, value: unknown): unknown {
  if (typeof value === "bigint") return String(value);
  if (typeof value === "number") return Number.isFinite(value) ? value : String(value);
  if (value instanceof Uint8Array) return value.toBase64();
  if (value instanceof Map || value instanceof Set) return [...value];
  return value;
}
