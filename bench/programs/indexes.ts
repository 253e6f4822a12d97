/** A node as a process: a host of tickets with and without indexes, or the client that uses them. */
import { z } from "zod";
import { admin } from "../../core/contracts/admin.ts";
import { defineSession, type Node, type SessionHandlers } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { memory } from "../lib/memory.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import { median } from "../lib/rounds.ts";
import type { GroupNode } from "./coordination.ts";
import { settled, startNode } from "./sessions.ts";

/** The number of sessions of each type. `few` has the same indexes as `many`, and `plain` none. */
export type Sizes = Readonly<Record<"many" | "few" | "plain", number>>;

/** Half of them are open, so a query has about 50 results. */
const ticketsPerOwner = 100;
const patient = { timeout: "100s" } as const;

const parts = {
  version: 1,
  state: z.object({
    owner: z.string(),
    status: z.enum(["open", "closed"]),
    openedAt: z.number(),
    reference: z.string(),
    views: z.int(),
    notes: z.string(),
  }),
  methods: {
    toggle: { input: z.void(), output: z.void() },
    view: { input: z.void(), output: z.void() },
    rename: { input: z.string(), output: z.void() },
    read: { input: z.void(), output: z.int(), readOnly: true },
  },
} as const;
const indexes = {
  byOwner: { on: ["owner", "status"], orderBy: "openedAt" },
  byReference: { on: ["reference"], unique: true },
} as const;
const types = {
  many: defineSession("many", { ...parts, indexes }),
  few: defineSession("few", { ...parts, indexes }),
  plain: defineSession("plain", parts),
};

/** Returns the state of one of `count` tickets, which has about 200 bytes. */
export function newTicket(number: number, count: number): z.infer<typeof parts.state> {
  return {
    owner: `owner-${number % Math.ceil(count / ticketsPerOwner)}`,
    status: Math.random() < 0.5 ? "open" : "closed",
    openedAt: number,
    reference: `reference-${number}`,
    views: 0,
    notes: crypto.getRandomValues(new Uint8Array(78)).toBase64(),
  };
}

const handlers: SessionHandlers<typeof types.plain> = {
  create: () => newTicket(0, 1),
  toggle: (_, { state }) => void (state.status = state.status === "open" ? "closed" : "open"),
  view: (_, { state }) => void state.views++,
  rename: (reference, { state }) => void (state.reference = reference),
  read: (_, { state }) => state.views,
};

/** Calls a route about indexes on this node's admin endpoint. */
async function callAdmin(node: Node, method: string, path: string): Promise<string> {
  const { stateDir, id } = programArgument<GroupNode>();
  const token = Deno.readTextFileSync(`${stateDir}/nodes/${id}/admin.token`).trim();
  const headers = { authorization: `Bearer ${token}` };
  const request = new Request(`http://127.0.0.1/api/v1/sessions/${path}`, { method, headers });
  return await (await node.get(admin).fetch(request)).text();
}

/** Hosts the next state version of `many`. Returns the seconds until each of its indexes answers. */
async function hostCanary(node: Node): Promise<{ declared: number; undeclared: number }> {
  const byOwner = { ...indexes.byOwner, unchangedSince: 1 };
  const next = defineSession("many", {
    ...parts,
    stateVersion: 2,
    indexes: { ...indexes, byOwner },
  });
  const sinceMs = performance.now();
  node.host(next, { ...handlers, migrate: (stored) => parts.state.parse(stored) });
  const seconds = () => (performance.now() - sinceMs) / 1000;
  const sessions = node.sessions(next);
  const wait = { timeout: "20m" };
  const [declared, undeclared] = await Promise.all([
    sessions.index("byOwner", { owner: "owner-0", status: "open" }).first(wait).then(seconds),
    sessions.index("byReference", { reference: "none" }).first(wait).then(seconds),
  ]);
  return { declared, undeclared };
}

function hostCommands(node: Node): Commands {
  const hosted = new Map<string, AsyncDisposable>();
  return {
    host() {
      for (const type of Object.values(types)) {
        hosted.set(type.name, node.host(type as typeof types.plain, handlers));
      }
    },
    async deploy() {
      await hosted.get("many")![Symbol.asyncDispose]();
      return await hostCanary(node);
    },
    rebuild: (type) => callAdmin(node, "POST", `${type}/indexes/byOwner/rebuild`),
    async isReady(type) {
      const { indexes } = JSON.parse(await callAdmin(node, "GET", `${type}/indexes`));
      return indexes?.every((it: { state: string }) => it.state === "ready");
    },
    cpu: cpuUs,
    memory,
  };
}

const below = (count: number): number => Math.floor(Math.random() * count);

function startsOf(node: Node, sizes: Sizes): Record<string, Start> {
  const starts: Record<string, Start> = {};
  for (const name of ["many", "few", "plain"] as const) {
    const type = types[name] as typeof types.many;
    const count = sizes[name];
    const session = () => node.session(type, `key-${below(count)}`);
    const calls: Record<string, () => Promise<unknown>> = {
      toggle: () => session().toggle(undefined, patient),
      view: () => session().view(undefined, patient),
      rename: () => session().rename(crypto.randomUUID(), patient),
      read: () => session().read(undefined, patient),
      page() {
        const owner = `owner-${below(Math.ceil(count / ticketsPerOwner))}`;
        const query = node.sessions(type).index("byOwner", { owner, status: "open" });
        return query.page({ order: "desc", limit: 20 });
      },
      lookUp: () =>
        node.sessions(type).index("byReference", { reference: `reference-${below(count)}` })
          .first(),
    };
    for (const [what, call] of Object.entries(calls)) {
      starts[`${what} ${name}`] = (done) => void call().then(done);
    }
  }
  return starts;
}

/** Returns the medians, in µs, of the time from an answered change to a watcher's page, and of a query. */
async function watchLatency(
  node: Node,
  rounds: number,
): Promise<{ watchUs: number; queryUs: number }> {
  const times = { watch: [] as number[], query: [] as number[] };
  for (let round = 0; round < rounds; round++) {
    const query = node.sessions(types.many).index("byOwner", {
      owner: `owner-${round}`,
      status: "open",
    });
    const options = { order: "desc", limit: 20 } as const;
    const pages = query.watch(options);
    const [{ key }] = (await pages.next()).value;
    const seen = pages.next().then(() => performance.now());
    await node.session(types.many, key).view();
    const answeredMs = performance.now();
    times.watch.push(await seen - answeredMs);
    await pages.return!();
    const askedMs = performance.now();
    await query.page(options);
    times.query.push(performance.now() - askedMs);
  }
  return { watchUs: 1000 * median(times.watch), queryUs: 1000 * median(times.query) };
}

function clientCommands(node: Node): Commands {
  let starts: Record<string, Start> | undefined;
  let watchers: AsyncIterableIterator<unknown>[] = [];
  return {
    use: (sizes) => void (starts = startsOf(node, sizes as Sizes)),
    settled: () => starts && settled(node, Object.keys(types).length),
    load: (options) => load(starts!, options as LoadOptions),
    /** Replaces the watchers by so many, of values that no session has. */
    async watch(count) {
      await Promise.all(watchers.map((it) => it.return!()));
      watchers = Array.from({ length: Number(count) }, (_, at) => {
        return node.sessions(types.many).index("byOwner", { owner: `absent-${at}`, status: "open" })
          .watch();
      });
      await Promise.all(watchers.map((it) => it.next()));
      for (const it of watchers) void it.next();
    },
    watchLatency: (rounds) => watchLatency(node, Number(rounds)),
    cpu: cpuUs,
  };
}

if (import.meta.main) {
  const policy = { allow: [{ nodes: ["client"], read: ["sessions"] }] };
  await using node = await startNode({ admin: { bindAddress: "127.0.0.1:0" }, policy });
  const isHost = node.self.type === "sclerotia";
  await serveCommands("", isHost ? hostCommands(node) : clientCommands(node));
}
