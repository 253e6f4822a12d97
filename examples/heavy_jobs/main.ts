/**
 * Jobs that compute on a thread, so that their worker stays in touch with the queue.
 *
 *   deno run --allow-read examples/heavy_jobs/main.ts
 */
import { createNode, defineQueue } from "@mycnet/runtime";
import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { z } from "zod";

const primes = defineQueue("primes", { version: 1, input: z.int(), output: z.int(), attempts: 1 });

await using node = await createNode({ config: false });
node.work(primes, async (limit, { signal }) => {
  const stop = new Int32Array(new SharedArrayBuffer(4)); // The thread checks it as it computes.
  signal.addEventListener("abort", () => Atomics.store(stop, 0, 1));
  const file = new URL("./count_primes.ts", import.meta.url);
  const thread = new Worker(file, { workerData: { limit, stop } });
  const [count] = await once(thread, "message"); // Throws what the thread throws.
  return count;
}, { concurrency: 2 });

const queue = node.queue(primes);
const endless = await queue.add(Number.MAX_SAFE_INTEGER);
const quick = await queue.add(100_000);
console.log("primes below 100000:", await queue.result(quick.id));

const invalid = await queue.add(-1);
await queue.result(invalid.id).catch((error) => console.log("a negative limit:", error.code));

// The program could not end if this thread went on.
await queue.cancel(endless.id);
await queue.result(endless.id).catch((error) => console.log("the endless job:", error.code));
