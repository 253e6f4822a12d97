/** How a reload keeps inbound work away from the handlers whose code it restarts. It is not public. */
import { type Topic, topic } from "../kernel/host.ts";

/**
 * The work that a step of a pause stops. Background work goes first, because it may take long to
 * finish, and nobody waits for it meanwhile.
 *
 * - `background`: jobs, steps, timers, cron runs, feeds and transfers.
 * - `requests`: calls, messages and the values of topics.
 */
export type PauseStep = "background" | "requests";

/** One step of the pause around the restart of a user's plugin. */
export interface ReloadPause {
  readonly step: PauseStep;
  /** True once the running handlers have had their time, and plugins stop. */
  readonly isRestarting: boolean;
  /** Resolves when work may start again. */
  readonly ended: Promise<void>;
  /** Delays the restart while a handler runs, for at most the drain timeout. It is polled. */
  waitWhile(isBusy: () => boolean): void;
}

/** Emitted for each step, before a reload stops a user's plugin under a program that keeps running. */
export const reloadPausing: Topic<ReloadPause> = topic("mycnet.reload_pausing");

/** The program's registrations are about to end, for a reload or a stop. */
export interface ProgramRestart {
  /** Resolves when they are back, and never if the node stops or drains. */
  readonly ended: Promise<void>;
  /** Keeps them until `work` has settled. */
  waitUntil(work: Promise<void>): void;
}

/** Emitted while the plugins that the program uses still run. */
export const programRestarting: Topic<ProgramRestart> = topic("mycnet.program_restarting");
