/** The part of a cron job in its node's stops and reloads. */
import {
  type CronContext,
  type CronJob,
  type CronOptions,
  type HandlerLog,
  holders,
  type Needs,
  raceTimeout,
  type Scope,
  validateOptions,
  type WorkList,
} from "../../../core/mod.ts";
import * as rules from "../../../core/node/option_rules.ts";
import { guardOwner, runningWork } from "../../shared/node/owner_guard.ts";
import { RunningHandlers } from "../../shared/node/running_handlers.ts";
import { reportAborted } from "../../shared/node/running_work.ts";
import { parseJob } from "./arguments.ts";
import { type CronSetup, runCron } from "./job.ts";

/** Implements `Cron.schedule`. */
export function registerJob(
  { contribute }: Pick<Scope<unknown, Needs>, "contribute">,
  setup: CronSetup,
  name: string,
  pattern: string,
  options: CronOptions,
  handler: (context: CronContext & HandlerLog) => unknown,
): CronJob {
  validateOptions("schedule", options, rules.cron);
  const { timeoutMs } = parseJob(name, pattern, options);
  const handlers = new RunningHandlers(setup.host);
  const tracked = handlers.track(handler, timeoutMs);
  const isHeldBack = (): boolean => handlers.isPaused || setup.isHeldBack?.() === true;
  const job = runCron({ ...setup, isHeldBack }, name, pattern, options, tracked);
  const runs: WorkList = () => handlers.isBusy ? [{ kind: "cron run", name }] : [];
  const finishing = contribute(holders, {
    stage: "work",
    holdings: () => [],
    isBusy: () => handlers.isBusy,
    quiesce: () => runs,
    async handOver({ operation, timeoutMs }) {
      if (operation !== "stop") return;
      await raceTimeout(setup.host, timeoutMs, job.idle(), () => reportAborted(setup.host, runs()));
    },
  });
  // A run that has outlasted the `work` stage is aborted while the node's services still work.
  const aborting = contribute(holders, {
    ...handlers.holder(() => job[Symbol.asyncDispose]()),
    stage: "last",
  });
  return guardOwner(
    {
      name,
      get next() {
        return job.next;
      },
      async [Symbol.asyncDispose]() {
        handlers[Symbol.dispose]();
        await Promise.all([job, finishing, aborting].map((it) => it[Symbol.asyncDispose]()));
      },
    },
    runningWork(() => handlers.isRunning ? `a run of the cron job "${name}"` : undefined),
    handlers.gate.addOwner,
  );
}
