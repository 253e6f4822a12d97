/** A node as a process: a host of every kind of work, or a client. Either can offer the mix. */
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { replicationLog } from "../../core/contracts/replication_log.ts";
import { defaultTimeoutMs } from "../../core/mod.ts";
import {
  codeOf,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
  defineWorkflow,
  type Node,
} from "../../mod.ts";
import { delay } from "../lib/delay.ts";
import { steady } from "../lib/open_loop_load.ts";
import { serveCommands } from "../lib/program.ts";
import { startNode } from "./memory_limit.ts";
import { settled } from "./sessions.ts";

/** The requests of each kind in one round of the mix. */
const weights = {
  calls: 10,
  puts: 12,
  gets: 6,
  topics: 4,
  updates: 6,
  jobs: 4,
  transactions: 1,
  runs: 1,
  stores: 1,
};
type Kind = keyof typeof weights;
type Requests = Record<Kind, (options: { readonly timeout: number }) => Promise<unknown>>;

/** Requests at a steady rate. */
export interface MixOffer {
  readonly perSecond: number;
  readonly skippedMs: number;
  readonly countedMs: number;
}

/** By kind of request: how many were `made` and `answered`, and how many failed with each code. */
export type MixOutcomes = Record<string, Record<string, number>>;

/** Who leads, and who has the copies. */
export interface Roles {
  /** Of Raft. */
  readonly term: number;
  /** The epoch and the copies of each shard, as text. */
  readonly shards: readonly string[];
}

const keys = 2000;
const patientMs = 60_000;
const texts = Array.from(
  { length: 64 },
  () => crypto.getRandomValues(new Uint8Array(6144)).toBase64(),
);

const echo = defineService("echo", {
  version: 1,
  methods: { say: { input: z.string(), output: z.string() } },
});
const documents = defineTable("document", { state: z.object({ text: z.string() }) });
const account = defineSession("account", {
  version: 1,
  state: z.object({ balance: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});
const news = defineTopic("news", z.string());
const prints = defineQueue("prints", { version: 1, input: z.int() });
const checkout = defineWorkflow("checkout", { version: 1, input: z.int(), output: z.int() });

async function host(node: Node): Promise<void> {
  node.serve(echo, { say: (text) => text });
  node.host(documents);
  node.host(account, {
    create: () => ({ balance: 0 }),
    add: (amount, { state }) => state.balance += amount,
  });
  node.work(prints, () => {}, { concurrency: 20 });
  node.host(checkout, async (amount, run) => {
    await run.step("reserve", () => amount);
    return await run.step("charge", () => amount);
  });
  await node.subscribe(news, {}, () => {}, { onGap() {} });
}

function requestsOf(node: Node): Requests {
  const below = (count: number): number => Math.floor(Math.random() * count);
  const anyKey = (): string => `k${below(keys)}`;
  const anyText = (): string => texts[below(texts.length)];
  const { say } = node.client(echo);
  const table = node.table(documents);
  const queue = node.queue(prints);
  const store = node.store("values", z.int());
  return {
    calls: (options) => say(anyText(), options),
    puts: (options) => table.put(anyKey(), { text: anyText() }, options),
    gets: (options) => table.get(anyKey(), options),
    topics: () => node.publish(news, {}, anyText()),
    updates: (options) => node.session(account, anyKey()).add(1, options),
    jobs: (options) => queue.add(1, options),
    transactions: (options) =>
      node.transaction(async (tx) => {
        await tx.session(account, anyKey()).add(-1);
        await tx.session(account, anyKey()).add(1);
      }, options),
    runs: (options) => node.workflow(checkout, crypto.randomUUID()).start(1, options),
    stores: () => store.set(anyKey(), 1),
  };
}

/** Yields the kinds in their proportions, evenly mixed. */
function* mix(): Generator<Kind, never> {
  const round = Object.entries(weights)
    .flatMap(([kind, count]) =>
      Array.from({ length: count }, (_, at) => ({ kind: kind as Kind, place: (at + 0.5) / count }))
    )
    .sort((a, b) => a.place - b.place);
  while (true) for (const { kind } of round) yield kind;
}

/** Counts the outcomes of the requests that end in a period. */
class Tally {
  readonly outcomes: MixOutcomes = {};
  readonly #fromMs: number;
  readonly #untilMs: number;

  constructor(skippedMs: number, countedMs: number) {
    this.#fromMs = performance.now() + skippedMs;
    this.#untilMs = this.#fromMs + countedMs;
  }

  get isOver(): boolean {
    return performance.now() >= this.#untilMs;
  }

  async watch(kind: string, request: () => Promise<unknown>): Promise<void> {
    this.#count(kind, "made");
    this.#count(
      kind,
      await request().then(
        () => "answered",
        (it) =>
          Deno.env.get("WHY")
            ? `${codeOf(it)} ${
              it.message.replace(/[0-9a-f-]{36}|\d+/g, "N").replace(/^.*?: /, "").slice(0, 60)
            }`
            : codeOf(it) ?? "internal",
      ),
    );
  }

  #count(kind: string, what: string): void {
    if (performance.now() < this.#fromMs || this.isOver) return;
    const counts = this.outcomes[kind] ??= {};
    counts[what] = (counts[what] ?? 0) + 1;
  }
}

/** Makes each request when an earlier one is answered, which measures the capacity. */
async function keepBusy(requests: Requests, callers: number, ms: number): Promise<MixOutcomes> {
  const tally = new Tally(ms / 4, ms);
  const kinds = mix();
  await Promise.all(Array.from({ length: callers }, async () => {
    while (!tally.isOver) {
      const kind = kinds.next().value;
      await tally.watch(kind, () => requests[kind]({ timeout: patientMs }));
    }
  }));
  return tally.outcomes;
}

async function offer(
  requests: Requests,
  { perSecond, skippedMs, countedMs }: MixOffer,
): Promise<MixOutcomes> {
  const tally = new Tally(skippedMs, countedMs);
  const kinds = mix();
  await steady(() => {
    const kind = kinds.next().value;
    return tally.watch(kind, () => requests[kind]({ timeout: defaultTimeoutMs }));
  }, { perSecond, ms: skippedMs + countedMs });
  return tally.outcomes;
}

/** Takes and releases a lock, again and again. */
async function takeLocks(node: Node, { skippedMs, countedMs }: MixOffer): Promise<MixOutcomes> {
  const tally = new Tally(skippedMs, countedMs);
  while (!tally.isOver) {
    await tally.watch("locks", async () => {
      await using _lock = await node.lock("probe");
    });
    await delay(100);
  }
  return tally.outcomes;
}

async function rolesOf(node: Node): Promise<Roles> {
  const logs = await node.get(replicationLog).status();
  const { term } = await node.get(coordination).status();
  return { term, shards: logs.flatMap((it) => it.shards).map((it) => JSON.stringify(it)) };
}

if (import.meta.main) {
  await using node = await startNode();
  if (node.self.type === "sclerotia") await host(node);
  const requests = requestsOf(node);
  await serveCommands("", {
    settled: () => settled(node, 4),
    keepBusy(input) {
      const { callers, ms } = input as { callers: number; ms: number };
      return keepBusy(requests, callers, ms);
    },
    offer: (input) => offer(requests, input as MixOffer),
    takeLocks: (input) => takeLocks(node, input as MixOffer),
    roles: () => rolesOf(node),
  });
}
