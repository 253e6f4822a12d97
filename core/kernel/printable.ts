/** Keeps untrusted text from controlling a terminal, or forging a line of a log. */

/**
 * Control characters that could move the cursor, or hide or reverse text. Names and reasons come
 * from other nodes, and are untrusted.
 */
const controls =
  // deno-lint-ignore no-control-regex -- control characters are what it is for.
  /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

/** Sanitizes untrusted text for one terminal line. */
export function printable(text: string): string {
  return text.replace(controls, "\ufffd").replaceAll(/[\t\n]/g, " ");
}

/** Serializes to JSON, and also escapes the control characters that JSON allows. */
export function printableJson(value: unknown, indent?: number): string {
  const escaped = (it: string) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return (JSON.stringify(value, undefined, indent) ?? "").replace(controls, escaped);
}

/** Sanitizes a stack trace. Its lines are indented, so that none looks like a line of the log. */
export function printableStack(stack: string): string {
  return stack.split("\n").map((it) => `    ${printable(it)}`).join("\n");
}
