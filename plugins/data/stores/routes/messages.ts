/** The queries and answers of the store routes. Values are JSON as in `plugins/shared/http/json_values.ts`. */
import { coordinationLimits } from "@mycnet/protocols/coordination/commands";
import { z } from "zod";
import { durationPattern } from "../../../../core/mod.ts";
import type { JsonRecord } from "../../../shared/views/store_views.ts";

const { nameLength } = coordinationLimits;
const keyRule = `must be 1 to ${nameLength} characters`;
const storeRule = "must be 1 to 200 characters";

const store = z.string(storeRule).min(1, storeRule).max(200, storeRule).describe(
  "The store's name.",
);
const key = z.string(keyRule).min(1, keyRule).max(nameLength, keyRule).describe("The key.");
/** A program can write latent keys of any length, so reads and deletions accept them. */
const storedKey = z.string("is required").describe("The key.");
const prefix = z.string().default("").describe("Include only keys with this prefix.");
const flag = z.enum(["true", "false"]).optional();
const expect = z.string().regex(/^\d{1,16}$/, "must be a revision: 0 or a positive integer")
  .optional().describe(
    "Apply only if the key is at this revision. 0 means only if the key does not exist.",
  );

/** The most records in one page. */
export const maxPageRecords = 10_000;

/** The query for a page of records. */
export const listQuery = z.lazy(() =>
  z.strictObject({
    store,
    prefix,
    after: z.string().default("").describe(
      "Include only keys that sort after this one. Pass `next` from the previous page.",
    ),
    limit: z.coerce.number().int().min(1).max(maxPageRecords).default(100)
      .describe("Maximum number of records in the page."),
    values: flag.describe("Include the values."),
  })
);
/** The query for one record. */
export const recordQuery = z.strictObject({ store, key: storedKey });
/** The query of a write. */
export const setQuery = z.lazy(() =>
  z.strictObject({
    store,
    key,
    expect,
    ttl: z.string().regex(durationPattern, 'must be a duration such as "30m"').optional().describe(
      "Deletes the key after this time.",
    ),
    force: flag.describe("Skip the check against the store's schema."),
  })
);
/** The query of a deletion. */
export const deleteQuery = z.strictObject({ store, key: storedKey, expect });
/** The query of a watch. */
export const watchQuery = z.strictObject({ store, key: key.optional(), prefix });

/** The answer to a write. */
export interface WriteReceipt {
  readonly key: string;
  readonly revision: number;
  /** The value was checked against the schema with which this node's program opened the store. */
  readonly validated: boolean;
}

/**
 * An item of a watch. All current records come between `snapshot` and `synced`: at the start, and
 * again whenever changes may have been missed.
 */
export type WatchItem =
  | ({ readonly type: "set" } & JsonRecord)
  | { readonly type: "delete"; readonly key: string; readonly revision: number }
  | { readonly type: "snapshot" | "synced"; readonly revision: number };
