/**
 * A React hook that shows a live list or a subscription.
 * @module
 */
// The hook must share its caller's React, so deno.json accepts any version. Deno's specifiers cannot
// say ">=18", and JSR takes the open range as "x" but not as "*".
// @ts-types="@types/react"
import { useCallback, useEffect, useMemo, useState } from "react";
import type { CallOptions, Problem, StreamStatus } from "./types.ts";

/** The present state of a stream. */
export interface Live<T> {
  /** The latest item, or the reduced value. It stays while reconnecting and after a gap. */
  readonly data: T;
  /** `"idle"` means that there is no stream to open. */
  readonly status: "idle" | "connecting" | StreamStatus | "ended" | "failed";
  /** Why it is reconnecting or has failed. */
  readonly error: Error | undefined;
  /** Opens the stream again, as after a gap. The data stays until the new stream has an item. */
  readonly retry: () => void;
}

type Shown<T> = Omit<Live<T>, "retry">;

/** Opens a stream with the given options, which it must pass on to the call. */
export type OpenLive<Item> = (options: CallOptions) => AsyncIterable<Item>;

/** Builds one value from all items of a stream. */
export interface LiveReducer<Item, T> {
  /** The value before the first item. */
  readonly initial: T;
  /** Returns the next value, without changing the previous one. */
  readonly reduce: (value: T, item: Item) => T;
}

/**
 * Follows a stream while the component is mounted, and returns its latest item.
 *
 * ```ts ignore
 * const { data, status } = useLive((options) => desk.mine(owner, options), [owner]);
 * ```
 * @param open null opens nothing.
 * @param deps the values that `open` uses. A change starts a new stream, without the old data.
 */
export function useLive<Item>(
  open: OpenLive<Item> | null,
  deps: readonly unknown[],
): Live<Item | undefined>;
/** Follows a stream while the component is mounted, and reduces all its items to one value. */
export function useLive<Item, T>(
  open: OpenLive<Item> | null,
  deps: readonly unknown[],
  reducer: LiveReducer<Item, T>,
): Live<T>;
export function useLive(
  open: OpenLive<unknown> | null,
  deps: readonly unknown[],
  reducer: LiveReducer<unknown, unknown> = { initial: undefined, reduce: (_, item) => item },
): Live<unknown> {
  // Its identity names the stream, so no render shows the data of earlier dependencies.
  const start = useMemo<Shown<unknown>>(
    () => ({ data: reducer.initial, status: open ? "connecting" : "idle", error: undefined }),
    [!open, ...deps],
  );
  const [shown, setShown] = useState({ start, live: start });
  const [retries, setRetries] = useState(0);
  const retry = useCallback(() => setRetries((it) => it + 1), []);
  const live = shown.start === start ? shown.live : start;
  useEffect(() => {
    if (!open) return;
    const abort = new AbortController();
    const show = (live: Shown<unknown>): void => {
      if (!abort.signal.aborted) setShown({ start, live });
    };
    if (live !== start) show({ ...start, data: live.data });
    void follow(open, reducer, live.data, abort.signal, show);
    return () => abort.abort();
  }, [start, retries]);
  return useMemo(() => ({ ...live, retry }), [live]);
}

/** @param kept the data to show until the first item. */
async function follow<Item, T>(
  open: OpenLive<Item>,
  { initial, reduce }: LiveReducer<Item, T>,
  kept: T,
  signal: AbortSignal,
  show: (live: Shown<T>) => void,
): Promise<void> {
  // StrictMode undoes its first effect at once. That one must send no request.
  await Promise.resolve();
  if (signal.aborted) return;
  let data = kept;
  let reduced = initial;
  const onStatus = (status: Live<T>["status"], error?: Error) => show({ data, status, error });
  try {
    const items = open({ signal, onStatus, attempts: Infinity })[Symbol.asyncIterator]();
    // This ends the stream even if `open` has not passed the signal on.
    signal.addEventListener("abort", () => items.return?.().catch(() => {}));
    for await (const item of { [Symbol.asyncIterator]: () => items }) {
      reduced = reduce(reduced, item);
      data = reduced;
      onStatus("live");
    }
    onStatus("ended");
  } catch (error) {
    const isGap = (error as { problem?: Problem })?.problem?.reason === "events_missed";
    if (!isGap) data = initial;
    onStatus("failed", error as Error);
  }
}
