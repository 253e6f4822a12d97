/** What `mycnet status` and the dashboard's overview say about jobs, runs and backups. */
import { type Slot, slot } from "../../../core/mod.ts";

/** The states in which a run needs attention. */
export const troubledStates = ["stuck", "blocked", "failed"] as const;

/** The state of a consumer. */
export interface ConsumerStatus {
  readonly name: string;
  /** The node that has run it last. */
  readonly node: string;
  /** An `outdated` one has missed changes, and will start again with a listing. */
  readonly state: "listing" | "following" | "outdated";
  /** The age of the oldest change that it has not handled, or of its listing's last page, in ms. */
  readonly lagMs: number;
  readonly failure?: string | undefined;
}

/** A consumer of a session type's change feed. */
export type TypeConsumer = ConsumerStatus & { readonly type: string };

/** A part is absent if the cluster does not use its feature, or if it is `unavailable`. */
export interface ApplicationStatus {
  /** The queues that have failed jobs. */
  readonly failedJobs?: readonly { readonly queue: string; readonly count: number }[];
  /** Null if no job waits. */
  readonly oldestWaitingJob?: {
    readonly queue: string;
    readonly waitingMs: number;
    /** Why no job of the queue starts. Absent if it has workers and is not paused. */
    readonly cause?: "paused" | "no_worker";
  } | null;
  /** The workflows that have runs in one of {@linkcode troubledStates}. */
  readonly troubledRuns?: readonly {
    readonly workflow: string;
    readonly state: typeof troubledStates[number];
    readonly count: number;
  }[];
  /** The cron jobs with runs that have failed or were lost since their last success, if any. */
  readonly failingCronJobs?: readonly { readonly job: string; readonly count: number }[];
  /** The last complete backup, with its time in ms since the epoch. Null if none is recorded. */
  readonly lastBackup?: { readonly takenAt: number; readonly isScheduled: boolean } | null;
  /** The types that keep a history, each with the estimated size of one copy. */
  readonly histories?: readonly {
    readonly type: string;
    readonly retentionMs: number;
    readonly bytes: number;
  }[];
  readonly consumers?: readonly TypeConsumer[];
  /** What could not be read. */
  readonly unavailable: readonly {
    readonly part: ApplicationSource["part"];
    /** The workflow, if the others could be read. */
    readonly name?: string;
    readonly reason: string;
  }[];
}

/** A plugin's part of the status. */
export interface ApplicationSource {
  readonly part: "queues" | "workflows" | "backups" | "sessions" | "cron";
  /** @param options has the time limit of each request, in ms. */
  read(
    options: { readonly signal: AbortSignal; readonly timeout: number },
  ): Promise<Partial<ApplicationStatus>>;
}

/** The slot to which plugins contribute their parts. */
export const applicationSources: Slot<ApplicationSource> = slot("mycnet.application_sources");
