/** A node as a process: a host of queues, an adder or a worker. */
import { z } from "zod";
import { defineQueue } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { delay } from "../lib/delay.ts";
import { jobCommands } from "../lib/job_load.ts";
import { serveCommands } from "../lib/program.ts";
import { countWork } from "../lib/work_counts.ts";
import { settled, startNode } from "./sessions.ts";

const queueOf = (name: string) => defineQueue(name, { version: 1, input: z.string() });
const [jobs, endless] = [queueOf("jobs"), queueOf("endless")];

await using node = await startNode();
const queue = node.queue(jobs);

await serveCommands("", {
  ...jobCommands({
    add: queue.add,
    work: (handler) => node.work(jobs, handler, { concurrency: 256 }).whenReady(),
    pending: () => queue.status().then(({ counts }) => counts.waiting + counts.running),
  }),
  settled: (types) => settled(node, Number(types ?? 0)),
  resident: () => Deno.memoryUsage().rss,
  cpu: cpuUs,
  counts: countWork(),
  pause: queue.pause,
  /** Works on this many more empty queues. */
  async idle(count) {
    for (let at = 0; at < Number(count); at++) {
      await node.work(queueOf(`idle-${count}-${at}`), () => {}).whenReady();
    }
  },
  /** Resumes until this many jobs are completed, and returns their rate. */
  async workOff(count) {
    const completed = async () => (await queue.status()).totals.completed;
    const [before, sinceMs] = [await completed(), performance.now()];
    await queue.resume();
    while (await completed() - before < Number(count)) await delay(50);
    await queue.pause();
    return 1000 * (await completed() - before) / (performance.now() - sinceMs);
  },
  /** Adds a job, and runs it for ever. */
  async hold() {
    await node.queue(endless).add("");
    await new Promise((started) => node.work(endless, () => new Promise(() => started(0))));
  },
  /** Kills or freezes that worker, and returns the ms until its job runs here. */
  async rescue(argument) {
    const [pid, signal] = argument as [number, Deno.Signal];
    const { promise, resolve } = Promise.withResolvers();
    await using worker = node.work(endless, resolve);
    await worker.whenReady();
    await delay(Math.random() * 400); // Anywhere between two heartbeats.
    const sinceMs = performance.now();
    Deno.kill(pid, signal);
    await promise;
    return performance.now() - sinceMs;
  },
});
