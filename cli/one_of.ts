/** Checks an argument that has a fixed set of values. */
import { didYouMean, MycnetError } from "../core/mod.ts";

/**
 * Returns `text` if it is absent or one of `all`.
 * @param name What the error calls the argument, such as `--level`.
 * @throws `usage`.
 */
export function oneOf<T extends string>(
  text: string | undefined,
  all: readonly T[],
  name: string,
): T | undefined {
  if (text === undefined || (all as readonly string[]).includes(text)) return text as T | undefined;
  throw new MycnetError(
    "usage",
    `${name} ${JSON.stringify(text)}: must be ${all.join(", ")}${didYouMean(text, all)}`,
  );
}
