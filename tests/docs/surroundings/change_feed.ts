/** The surroundings of the excerpts in docs/guides/own-your-data.md. */

export declare const search: Record<
  "remove" | "put" | "update" | "removeAllExcept",
  (...values: unknown[]) => Promise<void>
>;
