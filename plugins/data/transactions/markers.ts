/**
 * Full nodes host an internal type only once a marker in the coordination store says that it is
 * needed. The type's first use writes the marker.
 */
import { backOff, type Coordination, type Host, type TableWrite } from "../../../core/mod.ts";

const retries = { initial: 500, cap: 10_000, least: 0.5 };

/** True if any node has called {@linkcode enableType}. @throws the coordination engine's errors. */
export async function isTypeEnabled(engine: Coordination, marker: TableWrite): Promise<boolean> {
  return (await engine.read(marker.table)).entries.length > 0;
}

/** Has the full nodes host a marker's type. @throws the coordination engine's errors. */
export async function enableType(engine: Coordination, marker: TableWrite): Promise<void> {
  if (await isTypeEnabled(engine, marker)) return;
  await engine.commit({ then: [{ ...marker, value: new Uint8Array() }] });
}

/** Calls `start` once any node has called {@linkcode enableType}, unless disposed before. */
export function whenEnabled(
  host: Host,
  engine: Coordination,
  marker: TableWrite,
  start: () => void,
): Disposable {
  const stopping = new AbortController();
  const { signal } = stopping;
  const isEnabled = async (): Promise<boolean> => {
    for await (const { entries } of engine.watch(marker.table, signal)) {
      if (entries.length > 0) return true;
    }
    return false;
  };
  void (async () => {
    for (let failures = 0; !signal.aborted; failures++) {
      if (await isEnabled().catch(() => false) && !signal.aborted) return start();
      await backOff(host, retries, failures, signal);
    }
  })();
  return { [Symbol.dispose]: () => stopping.abort() };
}
