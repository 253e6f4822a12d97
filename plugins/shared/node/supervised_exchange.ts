/** The common work for every spore exchange: background sessions, and health for failed ones. */
import { onAbort, type SporeExchange, withMembers, withTimeout } from "../../../core/mod.ts";
import { type Activity, type SupervisedScope, Supervisor } from "./supervisor.ts";

/** The timeout of a background session, in ms. */
const sessionMs = 60_000;

const exchanging: Activity = {
  method: "exchange",
  warning: "Failed to exchange spores; retrying.",
  describe: (since) => `cannot exchange spores since ${since}`,
};

/** Supervises an exchange until its plugin stops. */
export function superviseExchange(scope: SupervisedScope, provided: SporeExchange): SporeExchange {
  const { host } = scope;
  const { tier, sessionIntervalMs } = provided;
  // Only an operator asks for a session of another tier, and sees its error.
  if (tier !== "latent" && sessionIntervalMs === undefined) return provided;
  const supervisor = new Supervisor(scope);
  const call: SporeExchange["exchange"] = async (signal) => await provided.exchange(signal);
  if (sessionIntervalMs === undefined) {
    return withMembers<SporeExchange>(provided, {}, {
      exchange: supervisor.wrap(exchanging, call),
    });
  }
  if (!(sessionIntervalMs > 0)) {
    throw new RangeError(`sessionIntervalMs must be above 0, but is ${sessionIntervalMs}`);
  }
  supervisor.start(exchanging, async (progress, signal) => {
    while (!signal.aborted) {
      await withTimeout({ host, ms: sessionMs, what: "the exchange", signal }, (limit) => {
        const overdue = onAbort(limit, () => progress.failed(limit.reason));
        return call(limit).finally(() => overdue[Symbol.dispose]());
      });
      progress.succeeded();
      await host.sleep(sessionIntervalMs, signal);
    }
  });
  return provided;
}
