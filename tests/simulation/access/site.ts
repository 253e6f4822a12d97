/** A hub that offers each feature under two names, and a rule that grants devices the first. */
import type { AllowRule } from "@mycnet/protocols/policy";
import { z } from "zod";
import { bulk } from "../../../core/mod.ts";
import {
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
  defineWorkflow,
  type Node,
  type NodeOptions,
} from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";

/** Whether a name is the one that the rule grants. */
export type Side = "yes" | "no";
export const sides: readonly Side[] = ["yes", "no"];
export const bytes: Uint8Array<ArrayBuffer> = new Uint8Array(1);

function pair<T>(name: string, define: (name: string) => T): Record<Side, T> {
  return { yes: define(`${name}-yes`), no: define(`${name}-no`) };
}

const text = { input: z.void(), output: z.string() };
const state = z.object({ n: z.int() });
const service = (name: string) =>
  defineService(name, {
    version: 1,
    methods: { yes: text, no: text, follow: { input: z.void(), stream: z.int() } },
  });
const table = (name: string) => defineTable(name, { state, shards: 1 });
const queue = (name: string) =>
  defineQueue(name, { version: 1, input: z.int(), output: z.string() });

export const desks = pair("desk", service);
export const meters = pair("meter", service);
export const settings = table("settings");
export const catalogs = pair("catalog", table);
export const reports = pair("report", queue);
export const chores = pair("chore", queue);
export const room = defineSession("room", {
  version: 1,
  shards: 1,
  state,
  events: z.string(),
  methods: { say: { input: z.void(), output: z.void() } },
});
export const orders = pair(
  "order",
  (name) => defineWorkflow(name, { version: 1, input: z.int(), output: z.int(), shards: 1 }),
);
export const readings = defineTopic("reading.{site}.{device}", z.int());
export const commands = defineTopic("command.{device}", z.int());

/** It has an entry for each kind of action. */
export const deviceRule = {
  tags: { role: "meter" },
  only: true,
  send: ["custom.yes", "custom.yes.*", "bulk.data/yes"],
  serve: ["meter-yes"],
  host: ["catalog-yes"],
  work: ["chore-yes"],
  call: [
    "desk-yes/yes",
    "desk-yes/follow",
    "settings:{id}",
    "room:{id}",
    "report-yes/add",
    "report-yes/result",
    "report-yes/cancel:{id}/*",
    "report-no/addMany:{id}/*",
    "report-no/result:{id}/*",
    "report-no/get:{id}/*",
    "catalog-no/update",
    "catalog-no/getMany:{id}",
    "order-yes:{id}/*",
  ],
  publish: ["reading.*.{id}"],
  subscribe: ["command.{id}"],
  relay: ["hub"],
  store: ["prices/read", "state:{id}/*", "latent-yes", "mycnet.presence"],
  lock: ["lock-yes", "election-yes", "cron-yes"],
  gateway: ["desk-yes"],
  hold: ["region-yes"],
  read: ["logs"],
} as const satisfies AllowRule;

/** A running hub, and what has reached it. */
export interface Hub {
  readonly node: Node;
  readonly seen: Set<string>;
}

/** Starts a node that knows the hub, or the `gate` if it is kept from the hub. */
export async function start(
  sim: Simulation,
  name: string,
  { node, plugins }: NodeOptions,
): Promise<Node> {
  const seeds = ["hub:7000", "gate:7000"].filter((it) =>
    sim.nodes.some((n) => `${n.name}:7000` === it)
  );
  const common = { static: { seeds }, relay: {}, file: {}, raft: true, replication: {} };
  const program = simulatedNode({ node, plugins: { ...common, ...plugins } as never });
  return (await sim.node(name, program)).value;
}

/** Starts a device. It has no policy of its own, so only other nodes can stop it. */
export function startDevice(sim: Simulation, name = "device", role = "meter"): Promise<Node> {
  return start(sim, name, { node: { type: "rhizomorph", metadata: { role } } });
}

/** Starts the hub, and its services, types and handlers. */
export async function startHub(sim: Simulation, policy: object): Promise<Hub> {
  const node = await start(sim, "hub", { plugins: { policy } as never });
  const seen = new Set<string>();
  for (const side of sides) {
    node.serve(desks[side], {
      yes: (_, { client }) => client?.name ?? "nobody",
      no: () => "",
      async *follow() {
        for (let n = 0;; n++) yield await sim.run(100).then(() => n);
      },
    });
    node.host(catalogs[side]);
    node.host(orders[side], (input) => input);
    node.work(reports[side], () => "done");
    node.handle(`custom.${side}`, () => bytes);
    for (const route of ["plain", "high", "guaranteed", "broadcast"]) {
      node.handle(`custom.${side}.${route}`, () => void seen.add(`${side}.${route}`));
    }
    node.get(bulk).handle(side, (transfer) => transfer.accept().pipeTo(new WritableStream()));
  }
  node.host(room, { create: () => ({ n: 0 }), say: (_, { publish }) => void publish("news") });
  await node.host(settings).whenReady();
  await node.subscribe(readings, {}, (_, { params }) => void seen.add(`reading ${params.device}`));
  await node.store("prices", z.int()).set("tea", 1);
  return { node, seen };
}

/** Reloads a full node or worker with another policy. */
export function setPolicy(node: Node, policy: object): Promise<unknown> {
  const plugins = { static: { seeds: [] }, relay: {}, file: {}, replication: {} };
  const raft = { bootstrap: node.id === "hub" };
  return node.reconfigure({ plugins: { ...plugins, raft, policy } } as never);
}
