/** An operator's restart of this node alone, which first lets its running work finish. */
import { errorFields, type Host, type Maintenance, parseDuration } from "../../../../core/mod.ts";
import { defaultWorkWait, waitForWork } from "./quiescence.ts";

/** For how long each poll keeps new work away, in ms. */
const leaseMs = 30_000;

/**
 * Resolves once the restart has begun, or has begun to wait.
 * @throws as `Maintenance.restart` does.
 */
export async function restartWhenIdle(
  { host, maintenance, signal }: { host: Host; maintenance: Maintenance; signal: AbortSignal },
  self: string,
): Promise<void> {
  const turn = host.id();
  const findWork = async (waitMs: number): Promise<string | undefined> =>
    (await maintenance.quiesce?.(self, turn, leaseMs, waitMs))?.runningWork;
  const waitMs = parseDuration(defaultWorkWait);
  const work = await findWork(waitMs);
  if (work === undefined) return await maintenance.restart(self);
  host.log.info("Finishing the running work before a restart", { work });
  const untilMs = host.now() + waitMs;
  waitForWork({ host, signal, untilMs: () => untilMs, findWork })
    .then(() => maintenance.restart(self))
    .catch((error) => {
      if (!signal.aborted) host.log.error("Failed to restart", errorFields(error));
    });
}
