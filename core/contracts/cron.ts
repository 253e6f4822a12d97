/** Cron jobs that run once in the cluster, on top of any coordination engine. */
import { type Capability, capability } from "../kernel/plugin.ts";
import type { Contender } from "./locks.ts";
import type { HandlerLog } from "./services.ts";

/** Options of a cron job. */
export interface CronOptions {
  /** The pattern's time zone, e.g. `"Europe/Amsterdam"`. Default `"UTC"` on every node. */
  readonly timeZone?: string | undefined;
  /**
   * Retries a run from the start if its node died, or if a stop has aborted it. Default false.
   */
  readonly idempotent?: boolean | undefined;
  /**
   * The policy for runs that are over a minute late. `once` runs one catch-up as soon as possible,
   * however many were missed. `skip` waits for the next scheduled time. Default `once`.
   */
  readonly missed?: "skip" | "once" | undefined;
  /**
   * Runs a time again if it comes again, after a clock that was ahead is set back. Use it if a
   * pause does more harm than a repeat, as for a backup. Default false.
   */
  readonly repeatAfterClockReset?: boolean | undefined;
  /**
   * The longest time that a run may take: `"10m"`, or milliseconds. Then its signal aborts and it is
   * recorded as failed. A handler that is still running 5 s later is abandoned, so the next run may
   * overlap it. Default: no limit.
   */
  readonly timeout?: number | string | undefined;
}

/** This node's registration of a cron job. Disposing waits up to 5 s for a local run to end. */
export interface CronJob extends AsyncDisposable {
  /** The job name. */
  readonly name: string;
  /** The next scheduled time, or undefined if there is none. */
  readonly next: Date | undefined;
}

/** The context passed to a cron job's handler. */
export interface CronContext extends HandlerLog {
  /** The scheduled time of this run, or the time at which `mycnet cron run` asked for it. */
  readonly at: Date;
  /**
   * Aborts when the run times out or has ended, another node may run it, it outlasts the drain
   * timeout of a stop, or the job is disposed of.
   */
  readonly signal: AbortSignal;
  /** The attempt number: 1, or higher if nodes died during earlier attempts. */
  readonly attempt: number;
}

/** One run of a cron job. */
export interface CronRun {
  /** The scheduled time, in ms since the epoch. */
  readonly at: number;
  /** The node that ran it. */
  readonly node: string;
  /** The start time by that node's clock, in ms since the epoch. */
  readonly startedAt: number;
  /** The duration in ms. Absent while the run is in progress. */
  readonly tookMs?: number | undefined;
  /** The run's state. `lost`: its node died or lost contact with the cluster during the run. */
  readonly state: "running" | "done" | "failed" | "lost";
  /** The error message of a failed run. */
  readonly error?: string | undefined;
  /** The attempt number, starting at 1. */
  readonly attempt: number;
}

/** The cluster-wide record of a cron job. */
export interface CronRecord {
  /** The job name. */
  readonly name: string;
  /** The cron pattern. */
  readonly pattern: string;
  /** The pattern's time zone. */
  readonly timeZone: string;
  /** When the job was last due, or first registered, in ms since the epoch. */
  readonly last: number;
  /** The most recent runs, newest first. */
  readonly runs: readonly CronRun[];
}

/** Implements `node.cron`. */
export interface Cron {
  /** See `Node.cron`. */
  schedule(
    contender: Contender,
    name: string,
    pattern: string,
    options: CronOptions,
    handler: (context: CronContext) => unknown,
  ): CronJob;
}

/** The capability token of {@linkcode Cron}. */
export const cron: Capability<Cron> = capability("mycnet.cron");
