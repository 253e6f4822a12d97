/** The condition of a query that matches any of several values. */
import {
  type AnyOf,
  anyOfKey,
  indexLimits,
  type IndexValue,
} from "../contracts/session_indexes.ts";
import { invalidOption } from "./options.ts";

/**
 * Returns a condition of an index query that matches any of up to 1,000 values. No JSON text can
 * express it, so a value from a request never widens a query.
 * @param values an array or a set. An empty one matches nothing.
 * @throws `invalid_argument` if there are too many values.
 * @example
 * ```ts ignore
 * await articles.index("byAuthor", { authorId: anyOf(followed) }).page();
 * ```
 */
export function anyOf<const Value extends IndexValue>(
  values: readonly Value[] | ReadonlySet<Value>,
): AnyOf<Value> {
  if (!Array.isArray(values) && !(values instanceof Set)) {
    throw invalidOption("anyOf", "the values must be an array or a set");
  }
  const distinct = new Set<Value>(values);
  if (distinct.size > indexLimits.values) {
    const problem = `it has ${distinct.size} values; the limit is ${indexLimits.values}`;
    throw invalidOption("anyOf", `${problem}, so split the query`);
  }
  return Object.freeze({ [anyOfKey]: Object.freeze([...distinct]) });
}
