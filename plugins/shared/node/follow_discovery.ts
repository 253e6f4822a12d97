/** Reads the lists of a discovery source. */
import { type DiscoveredNode, type Discovery, type Host, textOf } from "../../../core/mod.ts";

/** The wait before a watch that has ended is started again, in ms. */
const retryMs = 30_000;

/**
 * Calls `found` with each list until disposed of. A supervised watch never ends, but a kernel that
 * was built without the node's adapter has no supervisor.
 */
export function followDiscovery(
  host: Host,
  source: Discovery,
  found: (nodes: readonly DiscoveredNode[]) => void,
): Disposable {
  const disposed = new AbortController();
  const { signal } = disposed;
  const read = async (): Promise<void> => {
    for await (const nodes of source.watch(signal)) {
      if (signal.aborted) return;
      found(nodes);
    }
  };
  const report = (error: unknown): void => {
    if (signal.aborted) return;
    const fields = { source: source.id, reason: textOf(error), retryMs };
    host.log.warn("Watch on a discovery source failed; retrying.", fields);
  };
  const keepReading = async (): Promise<void> => {
    while (!signal.aborted) {
      await read().catch(report);
      await host.sleep(retryMs, signal).catch(() => {});
    }
  };
  void keepReading();
  return { [Symbol.dispose]: () => disposed.abort() };
}
