/** Follows one coordination record, through failures of the watch. */
import {
  codeOf,
  type Coordination,
  type Host,
  retry,
  type TableWrite,
  withoutCallContext,
} from "../../../core/mod.ts";

const retries = { initial: 500, cap: 10_000, least: 0.5 };

/** Calls `see` with a record's value and after each change, until disposed. It may be repeated. */
export function followKey(
  host: Host,
  engine: Pick<Coordination, "watch">,
  { table, key }: TableWrite,
  see: (value: Uint8Array | undefined) => unknown,
): Disposable {
  const stopped = new AbortController();
  const { signal } = stopped;
  const follow = async (): Promise<void> => {
    for await (const { kind, entries: [entry] } of engine.watch(table, signal, { key })) {
      if (kind === "view" || entry !== undefined) await see(entry?.value);
    }
  };
  const shouldRetry = (error: unknown): boolean => codeOf(error) !== "closed";
  withoutCallContext(() => retry({ host, backoff: retries, signal, shouldRetry }, follow))
    .catch(() => {});
  return { [Symbol.dispose]: () => stopped.abort() };
}
