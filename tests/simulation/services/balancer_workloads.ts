/** Workloads that compare balancers on whole nodes in virtual time, for tests and benchmarks. */
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { seeded } from "../../doubles/protocols/common.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";

const method = { input: z.instanceof(Uint8Array), output: z.void() };
const work = defineService("work", { version: 1, methods: { read: method, write: method } });

/** A call as its server sees it. */
export interface Job {
  readonly server: number;
  readonly isWrite: boolean;
  readonly bytes: number;
  /** True from the middle of the warm-up. */
  readonly isLate: boolean;
  readonly random: () => number;
}

/** Servers and their callers. Calls arrive at random, and half of them are writes. */
export interface Workload {
  /** Default 10. */
  readonly servers?: number;
  /** Default 1. */
  readonly clients?: number;
  /** Calls per second from all clients. */
  readonly rate: number;
  /** True if calls do not queue. By default a server handles one call at a time. */
  readonly isConcurrent?: boolean;
  /** True for inputs of 64 bytes to 32 KiB, uniform in their logarithm. */
  readonly hasSizes?: boolean;
  /** Returns the service time, or undefined to fail at once. */
  serviceMs(job: Job): number | undefined;
}

const byMethod = ({ server, isWrite }: Job): number => (server % 2 === 0) === isWrite ? 5 : 25;
const bySize = ({ server, bytes }: Job): number => server % 2 === 0 ? 2 + bytes / 500 : 12;
const exponential = ({ random }: Pick<Job, "random">): number => -Math.log(1 - random());
const logNormal = (job: Job): number =>
  Math.exp(Math.sqrt(2 * exponential(job)) * Math.cos(2 * Math.PI * job.random()));

/** Workloads whose servers differ by method or by size. */
export const differing: Readonly<Record<string, Workload>> = {
  "by method": { rate: 500, serviceMs: byMethod },
  "by method, no queues": { rate: 500, isConcurrent: true, serviceMs: byMethod },
  "by method, noisy": { rate: 500, serviceMs: (it) => byMethod(it) * exponential(it) },
  "by method, 8 clients": { rate: 500, clients: 8, serviceMs: byMethod },
  "by method, 3 servers": { rate: 100, servers: 3, serviceMs: byMethod },
  "by method, 100 servers": { rate: 2400, servers: 100, serviceMs: byMethod },
  "by method, after a swap": {
    rate: 500,
    serviceMs: (it) => byMethod({ ...it, isWrite: it.isWrite !== it.isLate }),
  },
  "by method, all fail 0.5%": {
    rate: 500,
    serviceMs: (it) => it.random() < 0.005 ? undefined : byMethod(it),
  },
  "by size": { rate: 400, hasSizes: true, serviceMs: bySize },
  "by size, no queues": { rate: 400, hasSizes: true, isConcurrent: true, serviceMs: bySize },
  "by size, noisy": { rate: 400, hasSizes: true, serviceMs: (it) => bySize(it) * exponential(it) },
  "by size, 8 clients": { rate: 400, clients: 8, hasSizes: true, serviceMs: bySize },
};

/** Workloads in which the method and the size do not say which server is best. */
export const uniform: Readonly<Record<string, Workload>> = {
  "equal": { rate: 600, serviceMs: () => 10 },
  "equal, 90% busy": { rate: 900, serviceMs: (it) => 10 * exponential(it) },
  "equal, 8 clients": { rate: 600, clients: 8, serviceMs: () => 10 },
  "equal, 8 clients, 90% busy": { rate: 900, clients: 8, serviceMs: () => 10 },
  "equal, 8 clients, noisy": { rate: 600, clients: 8, serviceMs: (it) => 6 * logNormal(it) },
  "equal, noisy": { rate: 600, serviceMs: (it) => 6 * logNormal(it) },
  "equal, noisy, no queues": {
    rate: 600,
    isConcurrent: true,
    serviceMs: (it) => 6 * logNormal(it),
  },
  "equal, mixed sizes": { rate: 500, hasSizes: true, serviceMs: (it) => 2 + it.bytes / 500 },
  "equal, 100 servers": { rate: 2900, servers: 100, serviceMs: () => 10 },
  "equal, all stall": { rate: 600, serviceMs: (it) => it.random() < 0.005 ? 200 : 10 },
  "equal, all stall, 8 clients": {
    rate: 600,
    clients: 8,
    serviceMs: (it) => it.random() < 0.02 ? 100 : 8,
  },
  "equal, cache misses": { rate: 600, serviceMs: (it) => it.random() < 0.1 ? 50 : 2 },
  "equal, all fail 2%": { rate: 600, serviceMs: (it) => it.random() < 0.02 ? undefined : 10 },
  "equal, all fail 2%, 8 clients": {
    rate: 600,
    clients: 8,
    serviceMs: (it) => it.random() < 0.02 ? undefined : 10,
  },
  "equal, all fail 20%": { rate: 700, serviceMs: (it) => it.random() < 0.2 ? undefined : 10 },
  "equal, after half were slow": {
    rate: 400,
    serviceMs: (it) => it.isLate || it.server < 5 ? 10 : 100,
  },
  "one is fast but fails 5%": {
    rate: 540,
    serviceMs: (it) => it.server > 0 ? 10 : it.random() < 0.05 ? undefined : 1,
  },
  "one is slow": { rate: 540, serviceMs: (it) => it.server === 0 ? 100 : 10 },
  "one is fast, 8 clients": { rate: 600, clients: 8, serviceMs: (it) => it.server === 0 ? 3 : 10 },
  "one is fast but stalls": {
    rate: 540,
    isConcurrent: true,
    serviceMs: (it) => it.server > 0 ? 10 : it.random() < 0.05 ? 200 : 3,
  },
  "one fails at once": { rate: 540, serviceMs: (it) => it.server === 0 ? undefined : 10 },
  "one is fast but fails 20%": {
    rate: 540,
    serviceMs: (it) => it.server > 0 ? 10 : it.random() < 0.2 ? undefined : 1,
  },
};

/** The statistics of the calls after the warm-up. */
export interface WorkloadResult {
  readonly p50: number;
  readonly p99: number;
  /** The share of calls that failed. */
  readonly failed: number;
}

async function startServers(
  sim: Simulation,
  { servers = 10, isConcurrent, serviceMs }: Workload,
  isLate: () => boolean,
): Promise<void> {
  const random = () => sim.random.float();
  const start = simulatedNode({ plugins: { static: { seeds: ["s0:7000"] } } });
  for (let server = 0; server < servers; server++) {
    let freeAt = 0;
    const handler = (isWrite: boolean) => ({ length: bytes }: Uint8Array): Promise<void> => {
      const ms = serviceMs({ server, isWrite, bytes, isLate: isLate(), random });
      if (ms === undefined) throw new Error("broken");
      freeAt = Math.max(sim.now, isConcurrent ? 0 : freeAt) + ms;
      return new Promise((resolve) => sim.scheduler.after(freeAt - sim.now, resolve));
    };
    const { value: node } = await sim.node(`s${server}`, start);
    node.serve(work, { read: handler(false), write: handler(true) });
  }
}

/** Makes `calls` calls to warm up, and measures as many again. */
export async function runWorkload(
  workload: Workload,
  balancer: string,
  calls: number,
  seed = 1,
): Promise<WorkloadResult> {
  const took: number[] = [];
  let failed = 0;
  await simulate({ seed, runs: 1 }, async (sim) => {
    const sent: Promise<unknown>[] = [];
    await startServers(sim, workload, () => sent.length > calls / 2);
    const plugins = { static: { seeds: ["s0:7000"] }, services: { balancer } };
    const clients = [];
    for (let at = 0; at < (workload.clients ?? 1); at++) {
      clients.push((await sim.node(`c${at}`, simulatedNode({ plugins }))).value.client(work));
    }
    await sim.run(2000);
    // A separate stream gives every balancer the same arrivals.
    const random = seeded(seed);
    for (let at = -calls; at < calls; at++) {
      await sim.run(1000 / workload.rate * exponential({ random }));
      const client = clients[Math.floor(random() * clients.length)];
      const input = new Uint8Array(workload.hasSizes ? 64 * 512 ** random() : 0);
      const sentAt = sim.now;
      const call = random() < 0.5 ? client.read(input) : client.write(input);
      sent.push(call.then(() => at < 0 || took.push(sim.now - sentAt), () => at < 0 || failed++));
    }
    await Promise.all(sent);
  });
  took.sort((a, b) => a - b);
  const quantile = (share: number) => took[Math.floor(share * took.length)];
  return { p50: quantile(0.5), p99: quantile(0.99), failed: failed / calls };
}
