/** The text of a failure in logs and health reports. */
import { textOf } from "@mycnet/protocols/text";
import { partsOf } from "./errors.ts";

/** Matches a URL up to the parenthesis around it, and captures its scheme and its host. */
const urlPattern = /(https?:\/\/)(?:[^\s/]*@)?([^\s/?#)]+)\S*?(?=\):?\s|\)?$|\s)/g;

/**
 * Describes a thrown value for an operator. `fetch` gives every network fault the same message, so
 * its cause is added, without the URL's path and query, which may hold a secret. Never throws.
 */
export function reasonOf(error: unknown): string {
  const text = textOf(error);
  const { cause } = partsOf(error, "cause");
  if (text !== "fetch failed" || cause === undefined) return text;
  return `${text}: ${textOf(cause).replace(urlPattern, "$1$2")}`;
}
