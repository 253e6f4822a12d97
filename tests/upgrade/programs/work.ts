/** The queues and the workflow of the fixtures. Import it only in a release that has them. */
import { z } from "zod";
import { defineQueue, defineWorkflow } from "../../../mod.ts";
import { type Node, NonRetryableError, type WorkflowRun } from "../../../mod.ts";
import { account, hostAccounts } from "./accounts.ts";

/** Which program runs the work. Work fails and hangs only in the writer. */
export type Role = "writer" | "reader";

const text = { version: 1, input: z.string(), output: z.string() };
/** Too long for the writer. It has passed when the fixture is read. */
export const longWait = "30m";

/** A job's input is its id, which says what becomes of it. */
export const tasks = defineQueue("tasks", { ...text, backoff: longWait });
/** A queue that the writer pauses. */
export const held = defineQueue("held", text);
/** A run's id says what becomes of it. */
export const order = defineWorkflow("order", { ...text, signals: { go: z.string() } });

/** The state in which the writer leaves each job of `tasks`. */
export const jobStates = {
  completed: "completed",
  failed: "failed",
  cancelled: "cancelled",
  delayed: "delayed",
  retrying: "delayed",
  running: "running",
  behind: "waiting",
} as const;

/** The state in which the writer leaves each run. */
export const runStates = {
  completed: "completed",
  failed: "failed",
  cancelled: "cancelled",
  stuck: "stuck",
  blocked: "blocked",
  running: "running",
  sleeping: "waiting",
  retrying: "waiting",
  listening: "waiting",
  parent: "waiting",
  child: "waiting",
  queued: "waiting",
} as const;

async function perform(role: Role, id: string): Promise<string> {
  if (role === "reader") return role;
  if (id === "failed" || id === "stuck") throw new NonRetryableError("declined");
  if (id === "retrying") throw new Error("busy");
  if (id === "running") await new Promise(() => {});
  return role;
}

/** Runs the jobs of both queues. */
export function workOnJobs(node: Node, role: Role): void {
  node.work(held, () => role);
  node.work(tasks, async (id, { progress }) => {
    progress("half");
    return await perform(role, id);
  }, { concurrency: 4 });
}

async function continueOrder(run: WorkflowRun<typeof order>, role: Role): Promise<string> {
  switch (run.id) {
    case "sleeping":
      await run.sleep("nap", longWait);
      return await run.signal("go");
    case "listening":
    case "cancelled":
    case "blocked":
    case "child":
      return await run.signal("go");
    case "parent":
      return await run.child("part", order, "child", { id: "child" });
    case "queued":
      return await run.job("pack", held, "pack");
    case "retrying":
      return await run.step("ship", () => perform(role, run.id), { backoff: longWait });
    default:
      return await run.step("ship", () => perform(role, run.id));
  }
}

/**
 * Hosts the workflow. Each run pays 1 into the account of its id, and returns who ran its steps.
 * @param misfits the ids of runs that get a body without their stored steps, which blocks them.
 */
export async function hostOrders(
  node: Node,
  role: Role,
  misfits: readonly string[] = [],
): Promise<void> {
  hostAccounts(node);
  await node.host(order, async (input, run) => {
    if (misfits.includes(run.id)) return input;
    await run.transaction("pay", (tx) => tx.session(account, run.id).add(1));
    const reservedBy = await run.step("reserve", () => role, {
      undo: () => run.id === "stuck" ? perform(role, run.id) : undefined,
    });
    return `${input}: ${reservedBy}, ${await continueOrder(run, role)}`;
  }).whenReady();
}
