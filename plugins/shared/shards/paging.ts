/** Reads listings that come in pages. */
import {
  invalidOption,
  MycnetError,
  oneOf,
  option,
  type OptionRule,
  validateStrictly,
} from "../../../core/mod.ts";

/** Longer than any key of a session or store. */
const maxKeyPartLength = 16_384;

/** The rule of a prefix or another part of a key. */
export const keyPart: OptionRule = {
  expected: `a string of valid Unicode, of at most ${maxKeyPartLength} characters`,
  accepts: (it) => typeof it === "string" && it.length <= maxKeyPartLength && it.isWellFormed(),
};

/** The rule of a time that bounds a selection. */
const validDate: OptionRule = {
  expected: "a valid Date",
  accepts: (it) => it instanceof Date && !Number.isNaN(it.getTime()),
};

/** Checks the options of a method such as `retryMany`. @throws `invalid_argument`. */
export function checkBulkOptions(
  method: string,
  options: { readonly state: string },
  states: readonly string[],
  filters: Record<string, OptionRule>,
): void {
  const state = oneOf(states);
  if (!state.accepts(options?.state)) {
    throw invalidOption(method, `state must be ${state.expected}`);
  }
  const times = { since: validDate, until: validDate };
  const rules = { state, ...filters, ...times, signal: option.signal, onProgress: option.function };
  validateStrictly(method, options, rules);
}

/** Creates the error for a bad cursor. A handler that throws it blames its own caller. */
export function badCursor(method: string, expected: string): MycnetError {
  return new MycnetError("invalid_argument", `${method}: the option "after" must be ${expected}`, {
    remedy: "",
    details: { reason: "bad_cursor" },
  });
}

/** Checks the cursor of a listing that is sorted by key. @throws {@linkcode badCursor}. */
export function checkKeyCursor(after: unknown): void {
  // Another type is the program's own mistake, which the rules of its options report.
  if (typeof after === "string" && !keyPart.accepts(after)) {
    throw badCursor("list", keyPart.expected);
  }
}

/** Yields pages, each of which says where the next one starts. */
export async function* eachPage<Page extends { readonly next?: string | undefined }>(
  readPage: (after: string) => Promise<Page>,
): AsyncGenerator<Page> {
  let after: string | undefined = "";
  while (after !== undefined) {
    const page: Page = await readPage(after);
    yield page;
    after = page.next;
  }
}

/**
 * Returns how many items the pages of a bulk operation have changed.
 * @param reportSkipped is called at the end if some of the selected items were left alone.
 */
export async function countChanges(
  pages: AsyncIterable<{ readonly matched: number; readonly changed: number }>,
  onProgress: ((changed: number, skipped: number) => void) | undefined,
  reportSkipped: (skipped: number) => void,
): Promise<number> {
  let changed = 0;
  let skipped = 0;
  for await (const page of pages) {
    changed += page.changed;
    skipped += page.matched - page.changed;
    onProgress?.(changed, skipped);
  }
  if (skipped > 0) reportSkipped(skipped);
  return changed;
}
