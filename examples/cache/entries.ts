/** The handlers of a cache's entries. Calls of one key run one at a time, on one node. */
import { CallError, parseDuration, type SessionHandlers } from "@mycnet/runtime/plugin";
import type { Cache, Loader } from "./api.ts";
import { type CacheScope, defaultLifetimes } from "./config.ts";
import type { Refresher } from "./refresher.ts";

/** How a node has answered the gets of one cache. */
export type Counts = Record<"fresh" | "stale" | "miss", number>;

export function entryHandlers<Input, Value>(
  scope: CacheScope,
  cache: Cache<Input, Value>,
  { load, refresher, counts }: { load: Loader<Input, Value>; refresher: Refresher; counts: Counts },
): SessionHandlers<Cache<Input, Value>["type"]> {
  const { host, needs: { policy, sessions } } = scope;
  const { name, type } = cache;
  const timeoutMs = parseDuration(cache.timeout);
  const lifetimes = () => scope.config.caches[name] ?? defaultLifetimes;
  const newEntry = (value: Value, version: number) => {
    return { id: host.id(), version, value, loadedAt: host.wallTime() };
  };
  const expiry = () => ({ method: "invalidate", after: lifetimes().expireAfter } as const);
  const startRefresh = (input: Input, id: string) =>
    refresher.tryStart(name, timeoutMs, async (signal) => {
      const value = await load(input, signal);
      await sessions.session(type, cache.key(input)).replace({ id, value }, { signal });
    });

  return {
    create: () => ({}),
    async get(input, { key, state, signal, setTimer }) {
      // The policy has checked the key, so the input must not ask for another entry.
      if (cache.key(input) !== key) {
        throw new CallError("invalid_argument", `input: its key is not "${key}"`);
      }
      const { entry } = state;
      const { refreshAfter, expireAfter } = lifetimes();
      const now = host.wallTime();
      if (entry?.version !== type.version || now >= entry.loadedAt + expireAfter) {
        counts.miss++;
        const value = await load(input, signal);
        state.entry = newEntry(value, type.version);
        setTimer("expire", expiry());
        return value;
      }
      const isStale = now >= entry.loadedAt + refreshAfter;
      counts[isStale ? "stale" : "fresh"]++;
      const isDue = isStale && now >= (entry.retryAt ?? 0);
      if (isDue && startRefresh(input, entry.id)) entry.retryAt = now + timeoutMs;
      return entry.value as Value;
    },
    replace({ id, value }, { caller, state, setTimer }) {
      // A node that may only read must not set values.
      policy.demand(caller, "host", cache.type.name);
      if (state.entry?.id !== id) return;
      state.entry = newEntry(value, state.entry.version);
      setTimer("expire", expiry());
    },
    invalidate: (_, context) => context.delete(),
  };
}
