/** The patterns in rules: `*` matches any text, and `{id}` is the node's id as plain text. */
import type { ActionDetails, ActionKind } from "./rules.ts";

/** Tests whether an entry of a rule covers an action. */
export type Matcher = (name: string, details: ActionDetails) => boolean;

const idPlaceholder = "{id}";

/** Compiles a pattern without a regular expression, so that no text makes it backtrack. */
function glob(pattern: string, id: string): (text: string) => boolean {
  const [first, ...middle] = pattern.split("*").map((it) => it.replaceAll(idPlaceholder, id));
  const last = middle.pop();
  if (last === undefined) return (text) => text === first;
  return (text) => {
    if (!text.startsWith(first!)) return false;
    let at = first!.length;
    for (const part of middle) {
      const found = text.indexOf(part, at);
      if (found < 0) return false;
      at = found + part.length;
    }
    return text.length - last.length >= at && text.endsWith(last);
  };
}

/** Matches a method or key. Without a pattern, all match. A pattern needs one to be given. */
function optionalGlob(
  pattern: string | undefined,
  id: string,
): (text: string | null | undefined) => boolean {
  if (pattern === undefined || pattern === "*") return () => true;
  const matches = glob(pattern, id);
  return (text) => text === null || (text !== undefined && matches(text));
}

/** Compiles `name/method:key`. A store's name may have slashes, and its methods are fixed. */
function keyedMatcher(kind: "call" | "store", pattern: string, id: string): Matcher {
  const form = kind === "call"
    ? /^([^:]*?)(?:\/([^:]*))?(?::(.*))?$/s
    : /^([^:]*?)(?:\/(read|write))?(?::(.*))?$/s;
  const [, name, method, key] = form.exec(pattern)!;
  const matchesName = glob(name!, id);
  const matchesMethod = optionalGlob(method, id);
  const matchesKey = optionalGlob(key, id);
  return (name, { method, aliases, key }) =>
    matchesName(name) && (matchesMethod(method) || !!aliases?.some(matchesMethod)) &&
    matchesKey(key);
}

/** Lists the words of a topic's name, with its parameters in their places. */
export function topicParts(name: string, { params }: ActionDetails): (string | null)[] {
  const parts = name.split(".");
  if (params === undefined) return parts;
  let next = 0;
  return parts.map((it) => it.startsWith("{") ? params[next++] ?? null : it);
}

/** Matches part by part, so that a dot in a parameter or an id does not start another part. */
function topicMatcher(pattern: string, id: string): Matcher {
  const words = pattern.split(".");
  const takesRest = words.at(-1) === "*";
  const matchers = words.map((it) => optionalGlob(it, id));
  return (name, details) => {
    const parts = topicParts(name, details);
    const fits = takesRest ? parts.length >= words.length : parts.length === words.length;
    return fits && matchers.every((matches, at) => matches(parts[at]));
  };
}

/** Compiles one entry of a rule for one node. */
export function compilePattern(kind: ActionKind, pattern: string, id: string): Matcher {
  if (kind === "call" || kind === "store") return keyedMatcher(kind, pattern, id);
  if (kind === "publish" || kind === "subscribe") return topicMatcher(pattern, id);
  // Users' data is never granted by a wildcard.
  if (kind === "read" && pattern === "*") return (name) => name !== "sessions";
  const matches = glob(pattern, id);
  if (kind !== "send") return matches;
  if (pattern === "*") return () => true;
  return (name, details) => details.messageClass === pattern || matches(messageName(name, details));
}

/** Returns the name by which a rule grants a message of a frame type. */
export function messageName(type: string, { route }: ActionDetails): string {
  if (!route) return type;
  return type === "custom" ? `custom.${route}` : `${type}/${route}`;
}

/** Writes an action as the narrowest pattern that covers it. */
export function patternFor(kind: ActionKind, name: string, details: ActionDetails): string {
  if (kind === "publish" || kind === "subscribe") {
    return topicParts(name, details).map((it) => it ?? "*").join(".");
  }
  if (kind === "send") return messageName(name, details);
  if (kind !== "call" && kind !== "store") return name;
  const { method, key } = details;
  return name + (method ? `/${method}` : "") + (typeof key === "string" ? `:${key}` : "");
}

/** Replaces a node's id where it stands alone, so that a pattern serves all nodes of a rule. */
export function withPlaceholder(pattern: string, id: string): string {
  const alone = new RegExp(`(?<![\\w-])${id.replaceAll(".", "\\.")}(?![\\w-])`, "g");
  return pattern.replace(alone, idPlaceholder);
}
