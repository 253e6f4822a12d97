/** What a program imports to use the cache: `defineCache`, and the token `caches`. */
import {
  type Capability,
  capability,
  defineSession,
  type SessionCallOptions,
} from "@mycnet/runtime/plugin";
import { z } from "zod";

export interface CacheOptions<Input, Value> {
  /** Raise it when a schema changes. Entries of another version are loaded again. */
  readonly version: number;
  readonly input: z.ZodType<Input, Input>;
  readonly value: z.ZodType<Value, Value>;
  /** Names the entry of an input. Inputs with the same key share one value. */
  key(input: Input): string;
  /** How long a load may take. Default 5 s. */
  readonly timeout?: string;
}

const entry = z.object({
  /** New with each load, so that a late refresh cannot overwrite a newer value. */
  id: z.string(),
  version: z.int(),
  value: z.unknown(),
  loadedAt: z.number(),
  /** When a refresh may start again, if one has started. */
  retryAt: z.number().optional(),
});

/** Defines a cache. Each of its entries is a session of the type `cache.<name>`. */
export function defineCache<Input, Value>(name: string, options: CacheOptions<Input, Value>) {
  const { version, input, value, key, timeout = "5s" } = options;
  const type = defineSession(`cache.${name}`, {
    version,
    shards: 4,
    ifLost: "empty",
    state: z.object({ entry: entry.optional() }),
    methods: {
      get: { input, output: value, timeout },
      replace: { input: z.object({ id: z.string(), value }), output: z.void() },
      invalidate: { input: z.void(), output: z.void(), timeout },
    },
  });
  return { name, key, timeout, type };
}

export type Cache<Input, Value> = ReturnType<typeof defineCache<Input, Value>>;

/** Fetches a value from its origin, such as a database. */
export type Loader<Input, Value> = (input: Input, signal: AbortSignal) => Promise<Value>;

export interface Caches {
  /** Keeps a share of a cache's entries on this node, and loads them, until disposed. */
  serve<Input, Value>(cache: Cache<Input, Value>, load: Loader<Input, Value>): AsyncDisposable;
  /** Returns a value. If it is missing, one node loads it for all callers. */
  get<Input, Value>(
    cache: Cache<Input, Value>,
    input: NoInfer<Input>,
    options?: SessionCallOptions,
  ): Promise<Value>;
  /** Removes an entry. No load that started earlier can bring it back. */
  invalidate(cache: { readonly name: string }, key: string): Promise<void>;
}

export const caches: Capability<Caches> = capability("caches");
