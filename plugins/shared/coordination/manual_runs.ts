/** Starts a job outside its schedule and follows that run, from any node of the cluster. */
import {
  codeOf,
  type Coordination,
  type CronRun,
  didYouMean,
  type Host,
  MycnetError,
  retry,
  type TableEntry,
} from "../../../core/mod.ts";
import {
  cronPaused,
  cronRecords,
  cronRestoring,
  cronTable as table,
  readCronRecord,
} from "./cron_records.ts";
import { manualTime, requestKey } from "./cron_requests.ts";

/** How long nodes have to claim a requested run, or to take over an orphaned one, in ms. */
export const claimMs = 5000;
/** How often a run is requested while other writes to the job's record close the request. */
const maxRequests = 4;
/** How often the deletion of a request is tried, and the waits in between. */
const withdrawals = { tries: 3, initial: 200, cap: 2000, least: 0.5 };

/** The dependencies of a manual run. */
export interface ManualRunSetup {
  readonly host: Host;
  readonly engine: Coordination;
  /** Ends the wait. A run that has started goes on. */
  readonly signal: AbortSignal;
}

/** A job's record at one revision. */
interface JobSnapshot {
  readonly runs: readonly CronRun[];
  /** 0 if there is no record. */
  readonly revision: number;
  /** A live node runs the job. */
  readonly hasRunner: boolean;
}

function snapshotOf(entry: TableEntry | undefined, mark: TableEntry | undefined): JobSnapshot {
  return {
    runs: (entry && readCronRecord(entry))?.runs ?? [],
    revision: entry?.revision ?? 0,
    hasRunner: mark !== undefined && mark.session !== 0,
  };
}

async function readJob({ engine, signal }: ManualRunSetup, name: string): Promise<JobSnapshot> {
  const read = async (key: string): Promise<TableEntry | undefined> =>
    (await engine.read(table, { key, signal })).entries[0];
  const entry = await read(`job:${name}`);
  const job = snapshotOf(entry, await read(`run:${name}`));
  if (job.runs[0]?.state === "running" && !job.hasRunner) {
    // The run may have ended between the two reads. A newer record that is running was just claimed.
    const again = snapshotOf(await read(`job:${name}`), undefined);
    return {
      ...again,
      hasRunner: again.revision !== job.revision && again.runs[0]?.state === "running",
    };
  }
  if (job.revision > 0) return job;
  const hint = didYouMean(name, (await cronRecords(engine, { signal })).map((it) => it.name));
  throw new MycnetError(
    "not_found",
    `no node has registered the job ${JSON.stringify(name)}${hint}`,
    {
      remedy: "`mycnet cron` lists the jobs. A program registers one with node.cron().",
    },
  );
}

/**
 * Waits until the job meets a condition, for `ms` at most. The record and the mark are watched
 * separately, so this may return early: read the job afterwards.
 */
async function waitFor(
  { host, engine, signal }: ManualRunSetup,
  name: string,
  ms: number,
  holds: (job: JobSnapshot) => boolean,
): Promise<void> {
  const over = new AbortController();
  using _timer = host.after(ms, () => over.abort());
  const ends = AbortSignal.any([signal, over.signal]);
  const keys = [`job:${name}`, `run:${name}`];
  const seen = new Map<string, TableEntry | undefined>();
  await Promise.all(keys.map(async (key) => {
    try {
      for await (const { entries } of engine.watch(table, ends, { key })) {
        const entry = entries.at(-1);
        seen.set(key, entry?.value === undefined ? undefined : entry);
        if (seen.size === keys.length && holds(snapshotOf(seen.get(keys[0]), seen.get(keys[1])))) {
          return;
        }
      }
    } finally {
      over.abort();
    }
  }));
}

/** Deletes a request, also for a caller that has left: a later node would start the run. */
async function withdraw({ host, engine }: ManualRunSetup, key: string): Promise<void> {
  const shouldRetry = (error: unknown, attempts: number): boolean =>
    codeOf(error) === "no_quorum" && attempts < withdrawals.tries;
  const remove = () => engine.commit({ then: [{ table, key }] });
  await retry({ host, backoff: withdrawals, shouldRetry }, remove);
}

/**
 * Offers one run to the nodes that have the job, and withdraws the offer.
 * @returns false if another writer came first, so that no offer was made.
 */
async function offer(
  setup: ManualRunSetup,
  name: string,
  at: number,
  revision: number,
): Promise<boolean> {
  const key = requestKey(name, at);
  let isOurs = true; // Also after a commit that failed: it may have been written.
  try {
    const { held } = await setup.engine.commit({
      if: [{ table, key: `job:${name}`, revision }, { table, key, revision: 0 }],
      then: [{ table, key, value: Uint8Array.of(1), bound: true }],
    });
    isOurs = held;
    if (held) await waitFor(setup, name, claimMs, (job) => job.revision !== revision);
    return held;
  } finally {
    if (isOurs) await withdraw(setup, key);
  }
}

/** @throws `unavailable` while a restore keeps all jobs from starting. */
async function checkNotPaused({ engine, signal }: ManualRunSetup): Promise<void> {
  const exists = async ({ key }: { readonly key: string }): Promise<boolean> =>
    (await engine.read(table, { key, signal })).entries.length > 0;
  if (await exists(cronRestoring)) {
    throw new MycnetError("unavailable", "no job starts until the restore has ended", {
      remedy: "Wait for the restore. If it was interrupted, run it again.",
    });
  }
  if (await exists(cronPaused)) {
    throw new MycnetError("unavailable", "a restore has paused all jobs", {
      remedy: "Run `mycnet restore --unpause`.",
    });
  }
}

/**
 * Starts one run of a job now, on one of the nodes that have it.
 * @returns the run, once a node has claimed it.
 * @throws `not_found` for an unknown job, `conflict` while it runs, `unavailable` if no node claims
 * the run. Nothing was started then. After `no_quorum` that is not known.
 */
export async function startRun(setup: ManualRunSetup, name: string): Promise<CronRun> {
  const job = JSON.stringify(name);
  let before = await readJob(setup, name);
  await checkNotPaused(setup);
  for (let requests = 0; requests < maxRequests; requests++) {
    const [latest] = before.runs;
    if (latest?.state === "running" && before.hasRunner) {
      const since = new Date(latest.startedAt).toISOString();
      const message = `the job ${job} has been running on ${latest.node} since ${since}`;
      throw new MycnetError("conflict", message, {
        remedy: "Runs never overlap. Try again when `mycnet cron` shows that it has ended.",
      });
    }
    const at = manualTime(setup.host.wallTime(), before.runs);
    const wasOffered = await offer(setup, name, at, before.revision);
    const after = await readJob(setup, name);
    const run = after.runs.find((it) => it.at === at);
    if (wasOffered && run !== undefined) return run;
    if (wasOffered && after.revision === before.revision) {
      const message = `no running node has the job ${job}, or none that has it accepts manual runs`;
      throw new MycnetError("unavailable", message, {
        remedy:
          "Start a node that registers the job. Draining nodes do not accept manual runs, and " +
          "nodes on a release without `mycnet cron run` must be upgraded first.",
      });
    }
    before = after;
  }
  throw new MycnetError(
    "conflict",
    `could not start the job ${job}: other runs kept starting first`,
    {
      remedy: "Nothing was started. Try again.",
    },
  );
}

/**
 * Waits for the end of a run, for about `waitMs` at most.
 * @param at identifies the run.
 * @returns the run as it is then. It is `lost` if its node is gone and no other has taken over.
 * @throws `not_found` if the job's history does not have the run.
 */
export async function awaitRun(
  setup: ManualRunSetup,
  name: string,
  at: number,
  waitMs: number,
): Promise<CronRun> {
  const runOf = (job: JobSnapshot) => job.runs.find((it) => it.at === at);
  const isRunning = (job: JobSnapshot) => runOf(job)?.state === "running";
  const isOrphaned = (job: JobSnapshot) => isRunning(job) && !job.hasRunner;
  await waitFor(setup, name, waitMs, (job) => !isRunning(job) || isOrphaned(job));
  let job = await readJob(setup, name);
  if (isOrphaned(job)) {
    await waitFor(setup, name, claimMs, (it) => !isOrphaned(it));
    job = await readJob(setup, name);
  }
  const run = runOf(job);
  if (run !== undefined) return isOrphaned(job) ? { ...run, state: "lost" } : run;
  throw new MycnetError("not_found", `at: the job ${JSON.stringify(name)} has no run at ${at}`, {
    remedy: "Only the latest runs are kept. `mycnet cron <job>` lists them.",
  });
}
