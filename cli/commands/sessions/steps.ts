/** Carries a command of many requests through a restart of the node that it asks. */
import { textOf } from "@mycnet/protocols/text";
import { hasTrait } from "../../../core/kernel/error_traits.ts";
import { backOff } from "../../../core/kit/time.ts";
import type { CommandContext } from "../../command.ts";
import { printable } from "../../output.ts";

/** How long a command that has begun waits for the cluster, in ms. */
const outageMs = 120_000;
const retries = { initial: 500, cap: 5000, least: 0.5 };

/** Runs a request that is safe to repeat, and repeats it during an outage. */
export async function retryStep<T>(
  context: Pick<CommandContext<never>, "out" | "runtime" | "signal">,
  step: () => Promise<T>,
): Promise<T> {
  const { out, runtime: { host }, signal } = context;
  const untilMs = host.now() + outageMs;
  for (let failures = 0;; failures++) {
    try {
      return await step();
    } catch (error) {
      const isTransient = hasTrait(error, "transient", "closed");
      if (!isTransient || signal.aborted || host.now() >= untilMs) throw error;
      if (!out.json) out.note(printable(`Retrying: ${textOf(error)}`));
      await backOff(host, retries, failures, signal);
    }
  }
}
