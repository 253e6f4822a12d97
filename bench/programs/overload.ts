/** A node as a process: a host of every kind of request, or a client that makes too many. */
import { z } from "zod";
import { forEachConcurrently } from "../../core/kit/concurrency.ts";
import {
  codeOf,
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../mod.ts";
import { delay } from "../lib/delay.ts";
import { steady } from "../lib/open_loop_load.ts";
import type { RequestKind } from "../lib/options.ts";
import { serveCommands } from "../lib/program.ts";
import { quantile } from "../lib/rounds.ts";
import { settled, startNode } from "./sessions.ts";

/** Handlers take this long, so that the hosts are the bottleneck and not the client, in ms. */
const handlerMs = 3;
const sessions = 10_000;
const timeoutMs = 1000;
const patientMs = 60_000;
/** How many requests are under way while the capacity is measured, if not 64. */
const inFlight: Partial<Record<RequestKind, number>> = {
  busyKey: 8,
  counts: 8,
  listings: 8,
  workflows: 256,
};

const plain = { input: z.void(), output: z.void() };
const compute = defineService("compute", { version: 1, methods: { run: plain } });
const ticket = defineSession("ticket", {
  version: 1,
  shards: 12,
  state: z.object({ tenant: z.string(), edits: z.int() }),
  methods: { open: plain, edit: plain, pay: plain, read: { ...plain, readOnly: true } },
  indexes: { byTenant: { on: ["tenant"] } },
});
/** It has no workers. */
const prints = defineQueue("prints", { version: 1, input: z.null() });
const checkoutOf = (input: z.ZodNull) =>
  defineWorkflow("checkout", { version: 1, input, output: z.void() });
const checkout = checkoutOf(z.null());

/** Requests at a steady rate. */
export interface Offer {
  readonly kind: RequestKind;
  readonly perSecond: number;
  readonly skippedMs: number;
  readonly countedMs: number;
}

/** What has happened during the counted time. A late answer counts as failed. */
export interface Outcomes {
  readonly made: number;
  readonly answered: number;
  readonly refused: number;
  readonly failed: number;
  readonly p99Ms: number;
}

type Request = (options: { readonly timeout: number }) => Promise<unknown>;

function host(node: Node): void {
  // It blocks the process as if it computed, but leaves the cores to the other processes.
  const never = new Int32Array(new SharedArrayBuffer(4));
  const work = (): void => void Atomics.wait(never, 0, 0, handlerMs);
  node.serve(compute, { run: work });
  node.host(ticket, {
    create: () => ({ tenant: "", edits: 0 }),
    open: (_, { state }) => void (state.tenant = "large"),
    edit(_, { state }) {
      work();
      state.edits++;
    },
    async pay(_, { state }) {
      await delay(handlerMs);
      state.edits++;
    },
    read: work,
  });
  // A start is answered before its steps run, so the work is in the check of its input.
  node.host(checkoutOf(z.null().superRefine(work)), (_, run) => run.step("work", () => {}));
}

function requestsOf(node: Node): Record<RequestKind, Request> {
  const anyKey = (): string => `t${Math.floor(Math.random() * sessions)}`;
  const { run } = node.client(compute);
  const large = node.sessions(ticket).index("byTenant", { tenant: "large" });
  const queue = node.queue(prints);
  return {
    calls: (options) => run(undefined, options),
    updates: (options) => node.session(ticket, anyKey()).edit(undefined, options),
    reads: (options) => node.session(ticket, anyKey()).read(undefined, options),
    busyKey: (options) => node.session(ticket, "busy").pay(undefined, options),
    queries: (options) => large.page(options),
    counts: (options) => large.count(options),
    listings: (options) =>
      Array.fromAsync(node.sessions(ticket).list({ ...options, prefix: "t1" })),
    transactions: (options) =>
      node.transaction(async (tx) => {
        await tx.session(ticket, anyKey()).edit();
        await tx.session(ticket, anyKey()).edit();
      }, options),
    jobs: (options) => queue.addMany(Array(20).fill({ input: null }), options),
    workflows: () => node.workflow(checkout, crypto.randomUUID()).start(null),
  };
}

/** Returns the requests per second if each is made when an earlier one is answered. */
async function capacity(request: Request, concurrency: number, ms: number): Promise<number> {
  const sinceMs = performance.now();
  let answered = 0;
  await Promise.all(Array.from({ length: concurrency }, async () => {
    for (; performance.now() - sinceMs < ms; answered++) await request({ timeout: patientMs });
  }));
  return 1000 * answered / (performance.now() - sinceMs);
}

async function offer(
  request: Request,
  { kind, perSecond, skippedMs, countedMs }: Offer,
): Promise<Outcomes> {
  const fromMs = performance.now() + skippedMs;
  const isCounted = (atMs: number): boolean => atMs >= fromMs && atMs < fromMs + countedMs;
  // The start of a run takes no timeout, and that of a listing is for each page.
  const limitMs = kind === "workflows" || kind === "listings" ? Infinity : timeoutMs;
  const counts = { made: 0, refused: 0, failed: 0 };
  const durations: number[] = [];
  await steady(async () => {
    const sinceMs = performance.now();
    if (isCounted(sinceMs)) counts.made++;
    const outcome = await request({ timeout: timeoutMs }).then(() => "answered", codeOf);
    const nowMs = performance.now();
    if (!isCounted(nowMs)) return;
    if (outcome === "answered" && nowMs - sinceMs <= limitMs) durations.push(nowMs - sinceMs);
    else counts[outcome === "overloaded" ? "refused" : "failed"]++;
  }, { perSecond, ms: skippedMs + countedMs });
  const p99Ms = durations.length === 0 ? 0 : quantile(durations, 0.99);
  return { ...counts, answered: durations.length, p99Ms };
}

if (import.meta.main) {
  await using node = await startNode({
    policy: { allow: [{ nodes: ["client"], read: ["sessions"] }] },
  });
  if (node.self.type === "sclerotia") host(node);
  const requests = requestsOf(node);
  await serveCommands("", {
    settled: () => settled(node, 2),
    fill: () =>
      forEachConcurrently(Array(sessions).keys(), 256, (at) => {
        return node.session(ticket, `t${at}`).open(undefined, { timeout: patientMs });
      }),
    capacity(input) {
      const { kind, ms } = input as { kind: RequestKind; ms: number };
      return capacity(requests[kind], inFlight[kind] ?? 64, ms);
    },
    offer: (input) => offer(requests[(input as Offer).kind], input as Offer),
  });
}
