/** Reads listings that come in pages. */
import type { OptionRule } from "../../../core/mod.ts";

/** The rule of a time that bounds a selection. */
export const validDate: OptionRule = {
  expected: "a valid Date",
  accepts: (it) => it instanceof Date && !Number.isNaN(it.getTime()),
};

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
