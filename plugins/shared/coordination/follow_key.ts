/** Follows one coordination record, through failures of the watch. */
import {
  backOff,
  codeOf,
  type Coordination,
  type Host,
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
  void withoutCallContext(async () => {
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        for await (const { kind, entries: [entry] } of engine.watch(table, signal, { key })) {
          if (kind === "view" || entry !== undefined) await see(entry?.value);
        }
        return;
      } catch (error) {
        if (codeOf(error) === "closed") return;
      }
      await backOff(host, retries, failures, signal);
    }
  });
  return { [Symbol.dispose]: () => stopped.abort() };
}
