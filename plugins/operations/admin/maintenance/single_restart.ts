/** An operator's restart of this node alone, which first lets its running work finish. */
import { errorFields, type Host, type Maintenance, parseDuration } from "../../../../core/mod.ts";
import { defaultWorkWait } from "./quiescence.ts";

const pollMs = 500;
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
  const findWork = async (): Promise<string | undefined> =>
    (await maintenance.quiesce?.(self, turn, leaseMs))?.runningWork;
  const work = await findWork();
  if (work === undefined) return await maintenance.restart(self);
  host.log.info("Finishing the running work before a restart", { work });
  const untilMs = host.now() + parseDuration(defaultWorkWait);
  const waitAndRestart = async (): Promise<void> => {
    do await host.sleep(pollMs, signal); while (
      await findWork() !== undefined && host.now() < untilMs
    );
    await maintenance.restart(self);
  };
  waitAndRestart().catch((error) => {
    if (!signal.aborted) host.log.error("Failed to restart", errorFields(error));
  });
}
