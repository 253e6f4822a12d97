/** The first step of a stop: open requests finish while the rest of the node still works. */
import { errorFields, type Host, type Ingress, ingressClosing, raceTimeout } from "../mod.ts";

/** Closes all ports. A failure is logged, and stops nothing. */
export async function closeIngresses(host: Host, all: readonly Ingress[]): Promise<void> {
  const logFailure = (error: unknown) =>
    host.log.error("Failed to close a port", errorFields(error));
  host.emit(ingressClosing, true);
  await Promise.all(all.map((it) => it.drainSockets?.().catch(logFailure)));
  await Promise.all(all.map((it) => it.close().catch(logFailure)));
  host.emit(ingressClosing, false);
}

/** Returns the ingress for a callback of `node.beforeStop`. */
export function programIngress(host: Host, close: () => unknown, limitMs: () => number): Ingress {
  const warn = () =>
    host.log.warn("The application still has open requests; the node stops anyway", {
      remedy: "End its streams sooner, or raise plugins.services.drainTimeout.",
    });
  return {
    async close(): Promise<void> {
      await raceTimeout(host, limitMs(), Promise.try(close), warn);
    },
  };
}
