/** A host, the client or the operator's script of bench/history.ts. */
import { setTimeout } from "node:timers/promises";
import postgres from "postgres";
import { z } from "zod";
import { connect, defineSession, type Node } from "../../mod.ts";
import { mirrorToPostgres } from "../../postgres.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { memory } from "../lib/memory.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import { median } from "../lib/rounds.ts";
import type { GroupNode } from "./coordination.ts";
import { settled, startNode } from "./sessions.ts";

const { hasHistory, id, stateDir, voters } = programArgument<GroupNode & { hasHistory: boolean }>();
const item = defineSession("item", {
  version: 1,
  ...hasHistory && { history: "1d" },
  state: z.object({ count: z.int(), text: z.string() }),
  methods: { add: { input: z.void(), output: z.int(), timeout: "2m" } },
});
const text = "x".repeat(180);
const policy = { allow: [{ nodes: ["client"], read: ["sessions"] }] };

async function connectAsOperator(): Promise<Node> {
  const config = `${stateDir}/deno.json`;
  const mycnet = { node: { cluster: "bench", stateDir }, plugins: { static: { seeds: voters } } };
  await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
  return await connect({ config, operator: true });
}

await using node = await (id === "worker" ? connectAsOperator() : startNode({ policy }));
if (node.self.type === "sclerotia") {
  node.host(item, { create: () => ({ count: 0, text }), add: (_, { state }) => ++state.count });
}

let totalSessions = 0;
let sessions = 0;
let backlog = 0;
const add = (at: number): Promise<number> => node.session(item, `${sessions}/${at}`).add();
const update: Start = (done) => {
  backlog++;
  void add(Math.floor(Math.random() * sessions)).then(done);
};

/** Has the updates go to the sessions of the last import. */
function use(size: unknown): void {
  sessions = Number(size);
  totalSessions += sessions;
  // A new consumer lists each session once. Later it gets both the import and the bulk update.
  backlog += totalSessions === sessions ? sessions : 2 * sessions;
}

/** Consumes all changes since the last call. Returns their rate, and this process's memory halfway. */
async function consume(): Promise<{ perSecond: number; heldBytes: number }> {
  const done = Promise.withResolvers<void>();
  const total = backlog;
  const startMs = performance.now();
  let heldBytes = 0;
  await using _consumer = node.follow(item, "bench", (changes) => {
    backlog -= changes.length;
    if (backlog <= total / 2) heldBytes ||= memory().held;
    if (backlog <= 0) done.resolve();
  });
  await done.promise;
  return { perSecond: 1000 * total / (performance.now() - startMs), heldBytes };
}

/** Returns the median times of an update, and from its answer until PostgreSQL shows it. */
async function mirror(port: unknown): Promise<{ updateMs: number; mirrorMs: number }> {
  await using stack = new AsyncDisposableStack();
  const sql = postgres({
    host: "127.0.0.1",
    port: Number(port),
    user: "bench",
    database: "postgres",
  });
  stack.defer(() => sql.end());
  stack.use(mirrorToPostgres(node, item, sql));
  const rowsOf = (query: string): Promise<number> =>
    sql.unsafe(query).then((it) => it.length, () => 0);
  while (await rowsOf(`SELECT FROM item OFFSET ${totalSessions - 1}`) === 0) await setTimeout(2000);
  const updates: number[] = [];
  const delays: number[] = [];
  for (let at = 0; at < 300; at++) {
    const startMs = performance.now();
    backlog++;
    const count = await add(at);
    const answeredMs = performance.now();
    const query =
      `SELECT FROM item WHERE key = '${sessions}/${at}' AND state->>'count' = '${count}'`;
    while (await rowsOf(query) === 0) await setTimeout(1);
    updates.push(answeredMs - startMs);
    delays.push(performance.now() - answeredMs);
    await setTimeout(10);
  }
  return { updateMs: median(updates), mirrorMs: median(delays) };
}

/** Imports or updates the sessions with a prefix. Returns their rate, and the memory halfway. */
async function bulk(argument: unknown): Promise<{ perSecond: number; heldBytes: number }> {
  const { what, size } = argument as { what: "import" | "update"; size: number };
  const prefix = `${size}/`;
  const startMs = performance.now();
  let heldBytes = 0;
  const onProgress = ({ changed }: { changed: number }): void => {
    if (changed >= size / 2) heldBytes ||= memory().held;
  };
  function* rows(): Generator<{ key: string; state: { count: number; text: string } }> {
    for (let at = 0; at < size; at++) yield { key: prefix + at, state: { count: 0, text } };
  }
  const { changed } = what === "import"
    ? await node.sessions(item).importMany(rows(), { onProgress })
    : await node.sessions(item).updateMany({ prefix }, (state) => state.count++, { onProgress });
  return { perSecond: 1000 * changed / (performance.now() - startMs), heldBytes };
}

await serveCommands("", {
  bulk,
  use,
  consume,
  mirror,
  memory,
  settled: () => settled(node, 1),
  load: (options) => load({ update }, options as LoadOptions),
});
