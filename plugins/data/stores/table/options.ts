/** The options of a shared store's methods, and their validation rules. */
import {
  type CoordinationOptions,
  durationMs,
  type ListOptions,
  type Lock,
  nullable,
  option,
  type OptionRules,
  type WatchAllOptions,
  type WriteOptions,
} from "../../../../core/mod.ts";
import { keyPart } from "../../../shared/shards/paging.ts";
import { kindOf } from "../../../shared/records/containers.ts";

const { signal } = nullable<Pick<CoordinationOptions, "signal">>({ signal: option.signal });

/** The rules for `get` and `record`. */
export const readRules: OptionRules<CoordinationOptions> = {
  timeout: option.duration,
  signal,
};

/** The rules for `watchAll`. */
export const watchAllRules: OptionRules<WatchAllOptions> = {
  signal,
  prefix: keyPart,
  onInvalid: option.function,
};

/** The rules for `list`. */
export const listRules: OptionRules<ListOptions> = {
  ...readRules,
  ...watchAllRules,
  limit: option.count,
  after: keyPart,
};

/** The rules for `set`, `write` and `delete`. */
export const writeRules: OptionRules<WriteOptions> = {
  ...readRules,
  expect: {
    expected: "an object of revisions by key, such as { seat: 3 }",
    accepts: (it) =>
      kindOf(it) === "object" &&
      Object.values(it as object).every((it) => Number.isSafeInteger(it) && it >= 0),
  },
  under: {
    expected: "a lock, as `await node.lock(name)` returns it",
    accepts: (it) => typeof (it as Lock | null)?.record?.table === "string",
  },
  ttl: {
    expected: 'a duration above zero, such as "30m", or a number of milliseconds',
    accepts: (it) => option.duration.accepts(it) && durationMs(it as number | string)! > 0,
  },
};

/** The rules for `update`. */
export const updateRules: OptionRules<WriteOptions> = {
  ...writeRules,
  expect: { expected: "omitted, because update compares revisions itself", accepts: () => false },
};
