/** A node as a process: a host of workflows, or their client. */
import { z } from "zod";
import { forEachConcurrently } from "../../core/kit/concurrency.ts";
import { defineQueue, defineWorkflow } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { delay } from "../lib/delay.ts";
import { memory } from "../lib/memory.ts";
import { serveCommands } from "../lib/program.ts";
import { runCommands } from "../lib/run_load.ts";
import { countWork } from "../lib/work_counts.ts";
import { settled, startNode } from "./sessions.ts";

const flow = defineWorkflow("checkout", {
  version: 1,
  input: z.union([z.int(), z.enum(["sleep", "job", "tick"])]),
  output: z.number().optional(),
});

/** It has no workers. */
const prints = defineQueue("prints", { version: 1, input: z.null() });

await using node = await startNode();
if (node.self.type === "sclerotia") {
  node.host(flow, async (input, run) => {
    if (input === "sleep") return void await run.sleep("month", "30d");
    if (input === "job") return void await run.job("print", prints, null);
    if (input !== "tick") {
      for (let at = 0; at < input; at++) await run.step(`${at}`, () => {});
      return;
    }
    // Returns the time of its first step on another host, if it has moved.
    const tick = (at: number) => run.step(`${at}`, () => ({ node: node.id, time: Date.now() }));
    const first = await tick(0);
    for (let at = 1; at < 40; at++) {
      const next = await tick(at);
      if (next.node !== first.node) return next.time;
      await run.step(`pause ${at}`, () => delay(50));
    }
  });
}

const start = (input: number | "sleep" | "job" | "tick", id: string = crypto.randomUUID()) =>
  node.workflow(flow, id).start(input);

let steps = 3;
let readRuns: Promise<Awaited<ReturnType<typeof start>>[]> | undefined;

await serveCommands("", {
  ...runCommands((id) => node.workflow(flow, id).execute(steps)),
  /** Like `rate`, with one call for the start and one for the result. */
  twoCallRate: runCommands(async (id) => (await start(steps, id)).result()).rate,
  /** Sets the length of the runs that `rate` and `latency` start. */
  steps: (count) => steps = Number(count),
  /** Like `rate`, for calls that read a finished run and change nothing. */
  async readRate(ms) {
    readRuns ??= Promise.all(Array.from({ length: 256 }, () => start(0)));
    const runs = await readRuns;
    let reads = 0;
    return await runCommands(() => runs[reads++ % runs.length].getStatus()).rate(ms);
  },
  settled: () => settled(node, 1),
  resident: () => Deno.memoryUsage().rss,
  memory,
  cpu: cpuUs,
  counts: countWork(),
  fill: (count) => forEachConcurrently(Array(count).keys(), 256, () => start("sleep")),
  /** Starts runs, and waits until each has added its job. */
  async fillWithJobs(count) {
    const waiting = async () => (await node.queue(prints).status()).counts.waiting;
    const wanted = await waiting() + Number(count);
    await forEachConcurrently(Array(count).keys(), 256, () => start("job"));
    while (await waiting() < wanted) await delay(100);
  },
  /** Returns the ms per step of 10,000 steps, in runs of this length. */
  async stepMs(length) {
    const sinceMs = performance.now();
    for (let at = 0; at < 10_000; at += Number(length)) {
      await (await start(Number(length))).result();
    }
    return (performance.now() - sinceMs) / 10_000;
  },
  /** Kills a host, and returns for each of its runs the ms until it has finished a step again. */
  async kill(pid) {
    const runs = await Promise.all(Array.from({ length: 100 }, () => start("tick")));
    await delay(500);
    const killedAt = Date.now();
    Deno.kill(Number(pid), "SIGKILL");
    const times = await Promise.all(runs.map((it) => it.result()));
    return times.filter((it) => it !== undefined).map((it) => it - killedAt);
  },
});
