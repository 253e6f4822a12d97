/** Checks the arguments with which a program or a plugin opens a store. */
import {
  invalidOption,
  oneOf,
  option,
  type Schema,
  type StoreOptions,
  validateStrictly,
} from "../../../core/mod.ts";

/** The options of either tier. */
interface AnyStoreOptions {
  readonly tier?: unknown;
  readonly bound?: unknown;
}

const rules = { tier: oneOf(["primary", "latent"]), bound: option.boolean };

/** @throws `invalid_argument`. */
export function checkStoreArguments(schema: Schema<unknown, unknown>, options: StoreOptions): void {
  if (schema?.["~standard"] === undefined) {
    throw invalidOption("node.store", "the second argument must be the schema of the values");
  }
  validateStrictly<AnyStoreOptions>("node.store", options, rules);
  if ((options as AnyStoreOptions).bound && options.tier !== "latent") {
    const problem = '"bound" needs { tier: "latent" }; to expire a key, write it with a ttl';
    throw invalidOption("node.store", problem);
  }
}
