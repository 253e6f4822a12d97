/** Judges a write by its caller's schema, whose rules a host of another version does not know. */
import { isDeepStrictEqual } from "node:util";
import {
  type AnySchema,
  isLarge,
  isUncheckedRest,
  parseWhole,
  type SchemaResult,
} from "../../../core/mod.ts";
import { parseKnown } from "./known_fields.ts";

type Issues = NonNullable<SchemaResult<unknown>["issues"]>;

/**
 * Returns the issues of a changed state for which the change is to blame. A field that it leaves as
 * it was may hold a value that only another version accepts, and must not keep others from changing.
 */
export async function issuesOfChange(
  schema: AnySchema,
  issues: Issues,
  before: unknown,
  after: unknown,
): Promise<Issues> {
  if (before === undefined) return issues;
  const stored = await parseKnown(schema, before, parseWhole);
  if (stored.issues === undefined) return issues;
  // Old problems have ended the search, and may hide those of the change.
  if (issues.some(isUncheckedRest) && !isLarge(changedValues(before, after))) {
    issues = (await parseKnown(schema, after, parseWhole)).issues ?? issues;
  }
  const storedIssues = new Set(stored.issues.map(identify));
  const isOld = (issue: Issues[number]): boolean =>
    storedIssues.has(identify(issue)) &&
    isDeepStrictEqual(valueAt(before, issue), valueAt(after, issue));
  return issues.filter((it) => !isOld(it));
}

function changedValues(before: unknown, after: unknown): unknown[] {
  return Object.entries(Object(after))
    .filter(([name, value]) => !isDeepStrictEqual(Object(before)[name], value))
    .map(([, value]) => value);
}

/** Returns the keys on the path of an issue. */
export function keysOf({ path = [] }: Issues[number]): PropertyKey[] {
  return path.map((it) => typeof it === "object" ? it.key : it);
}

function valueAt(state: unknown, issue: Issues[number]): unknown {
  return keysOf(issue).reduce((value: unknown, key) => Object(value)[key], state);
}

function identify(issue: Issues[number]): string {
  return JSON.stringify([issue.message, ...keysOf(issue).map(String)]);
}
