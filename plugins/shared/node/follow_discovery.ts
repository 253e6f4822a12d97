/** Reads the lists of a discovery source, which its supervisor keeps coming. */
import { type DiscoveredNode, type Discovery, errorFields, type Host } from "../../../core/mod.ts";

/** Calls `found` with each list until disposed of. */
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
  read().catch((error) => {
    if (signal.aborted) return;
    host.log.error("Stopped following a discovery source.", {
      source: source.id,
      ...errorFields(error),
    });
  });
  return { [Symbol.dispose]: () => disposed.abort() };
}
