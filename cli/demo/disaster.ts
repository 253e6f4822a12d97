/**
 * `mycnet demo --disaster`: every full node is lost with its disk. The commands of
 * docs/operations/disaster-recovery.md rebuild the cluster from one rhizomorph, the seed file, the
 * root key and the backups.
 *
 * Nodes and commands are real processes. No configuration contains another node's address, and each
 * process listens on an ephemeral port.
 */
import { join } from "node:path";
import { z } from "zod";
import { coordination, defineService, defineTable, spores, store } from "../../core/mod.ts";
import { clusterPaths, nodePaths } from "../../plugins/shared/storage/state_files.ts";
import type { NetworkEntry } from "../../plugins/spores/kinds.ts";
import { ofKind } from "../../plugins/spores/registry.ts";
import { DemoCluster, type DemoEnvironment, type Drill } from "./cluster.ts";

/** The state that a node reports. */
interface State {
  /** How many voters may be lost; undefined if the coordination status is unavailable. */
  readonly spare: number | undefined;
  /** The number of tiers that hold each spore, by key. */
  readonly tiers: Readonly<Record<string, number>>;
  readonly isFlagOnDisk: boolean;
  /** The coordination revision of the latest seed file. */
  readonly seeded: number;
}

/** The context of the steps. */
interface StepContext extends DemoEnvironment {
  readonly cluster: DemoCluster<State>;
  readonly say: (step: string) => void;
}

const lostNodes = ["oak", "elm", "ash"];
const newNodes = ["yew", "fir", "box"];

const customers = defineTable("customer", { shards: 2, state: z.object({ name: z.string() }) });

/** Orders are stored by consensus, flags by gossip, and customers in shards. */
const shop = defineService("shop", {
  version: 1,
  methods: {
    order: { input: z.array(z.string()), output: z.int() },
    flag: { input: z.string(), output: z.void() },
    register: { input: z.string(), output: z.void() },
    customer: { input: z.null(), output: z.string().optional() },
    state: {
      input: z.null(),
      output: z.object({ orders: z.array(z.string()), flags: z.array(z.string()) }),
    },
  },
});

const drill: Drill<State> = {
  title: "every full node is lost with its disk",

  async lead(setting, say) {
    const full = lostNodes.map((id) => ({ id, type: "sclerotia" as const }));
    await using cluster = await DemoCluster.create<State>(setting, [...full, {
      id: "fern",
      type: "rhizomorph",
    }]);
    const site = { ...setting, cluster, say };
    await runUntilDisaster(site);
    return await recover(site);
  },

  async work(node, host, tell, signal) {
    const orders = node.store("orders", z.boolean());
    const flags = node.store("flags", z.boolean(), { tier: "latent" });
    const patiently = { timeout: "60s" }; // An election can be slow on a busy machine.
    const keysOf = async (it: typeof orders) => (await it.list(patiently)).map(({ key }) => key);
    if (node.id !== "fern") node.host(customers);
    node.serve(shop, {
      register: async (name) => void await node.table(customers).put("first", { name }, patiently),
      customer: async () => (await node.table(customers).get("first", patiently))?.name,
      async order(keys) {
        let revision = 0;
        for (const key of keys) revision = await orders.set(key, true, patiently);
        return revision;
      },
      flag: async (key) => void await flags.set(key, true),
      state: async () => ({ orders: await keysOf(orders), flags: await keysOf(flags) }),
    });
    const { table } = node.get(spores);
    while (!signal.aborted) {
      const group = await node.get(coordination).status({ signal, timeout: 1000 }).catch(() => {});
      const keys = [...table.tier("latent").keys(), ...table.tier("seed").keys()];
      const kept = new TextDecoder().decode(await node.get(store).read("spores"));
      const seeds = ofKind(table, "network").map((it) => (it.value as NetworkEntry).file);
      tell({
        spare: group?.spare,
        tiers: Object.fromEntries(keys.map((it) => [it, table.about(it).length])),
        isFlagOnDisk: kept.includes("flags/sale"),
        seeded: Math.max(0, ...seeds.map((it) => it?.revision ?? 0)),
      });
      await host.sleep(200, signal).catch(() => {});
    }
  },
};
export default drill;

async function runUntilDisaster(site: StepContext): Promise<void> {
  const { cluster, say } = site;
  const { authorityKey, founder } = clusterPaths(cluster.stateDir);
  await Deno.rename(authorityKey, join(cluster.folder, "ca.key"));
  say("three full nodes and the rhizomorph fern find each other by a seed file alone");
  await start(site, [...lostNodes, "fern"]);
  await untilConverged(site, lostNodes);
  await run(site, "oak", 'call shop/order ["tea"] --timeout 60s');
  await run(site, "oak", 'call shop/register "Ada" --timeout 60s');
  await run(site, "oak", 'call shop/flag "sale" --target oak');
  say("tea is ordered, Ada is a customer, and oak sets the flag sale in a latent store");
  await show(site, "oak", "backup data.backup");
  await show(site, "oak", "coordination backup raft.backup");
  const ordered = await run(site, "oak", 'call shop/order ["jam","oil"] --timeout 60s');
  say("jam and oil are ordered");
  await cluster.until(
    "the seed is written",
    () => cluster.state("fern")!.seeded >= Number(ordered),
  );
  await cluster.until("fern keeps the flag", () => cluster.state("fern")?.isFlagOnDisk === true);

  say("DISASTER  kill -9 all four; the disks of oak, elm and ash are wiped");
  await cluster.kill([...lostNodes, "fern"]);
  for (const path of [founder, ...lostNodes.map((id) => nodePaths(cluster.stateDir, id).dir)]) {
    await Deno.remove(path, { recursive: true });
  }
  await start(site, ["fern"]);
  say("fern runs again, at another address");
}

async function recover(site: StepContext): Promise<string> {
  const { cluster, say } = site;
  const { authorityKey } = clusterPaths(cluster.stateDir);
  const init = `init --nodes ${newNodes}`;
  say(`$ mycnet ${init}   # with fern's files and the root's key`);
  await Deno.copyFile(join(cluster.folder, "ca.key"), authorityKey);
  await run(site, "fern", init);
  await Deno.remove(authorityKey);
  await start(site, ["yew"]);
  const yew = () => cluster.state("yew");
  await cluster.until(
    "yew has read the seed",
    () => (yew()?.seeded ?? 0) > 0,
  );
  const said = await show(site, "yew", "coordination restore raft.backup --yes");
  await start(site, newNodes.slice(1));
  await untilConverged(site, newNodes);
  await cluster.until("yew has the flag", () => yew()!.isFlagOnDisk);
  say("yew, fir and box form a Raft group, and fern has found them");
  const named = lostNodes.map((it) => `--lost-node ${it}`).join(" ");
  await show(site, "yew", `restore data.backup --lost ${named}`);
  for (const id of lostNodes) {
    say(`$ mycnet remove ${id} --unknown --yes`);
    await run(site, "yew", `remove ${id} --unknown --yes`);
  }
  await show(site, "yew", "spores");
  await show(site, "yew", "spores explain node/fern");
  const state = await run(site, "fern", "call shop/state null --target yew --timeout 60s");
  const { orders, flags } = JSON.parse(state);
  if (`${orders} ${flags}` !== "tea sale") throw new Error(`the shop holds ${state}`);
  const customer = await run(site, "fern", "call shop/customer null --target yew --timeout 60s");
  if (!customer.includes("Ada")) throw new Error(`the first customer is ${customer}`);
  if (!(Number(/Lost: (\d+)/.exec(said)?.[1]) >= 2)) {
    throw new Error("the lost writes were not reported");
  }
  return "Recovered: tea, Ada and the flag are back. Jam and oil are lost, as reported.";
}

/** Starts nodes that know where the seed file is, and nothing else. */
async function start({ cluster }: StepContext, ids: readonly string[]): Promise<void> {
  const anywhere = { bindAddress: "127.0.0.1:0" };
  const plugins = {
    admin: anywhere,
    swim: { ...anywhere, leaveTimeout: "500ms" },
    seed: { location: "seeds/cluster.json", interval: "1s" },
    primary: { interval: "1s" },
  };
  for (const id of ids) {
    const node = { id, stateDir: cluster.stateDir, ...anywhere };
    await Deno.writeTextFile(cluster.configPath(id), JSON.stringify({ mycnet: { node, plugins } }));
  }
  await cluster.start(ids, "disaster");
}

/** Waits until the full nodes form a Raft group, and every tier lists them and fern. */
function untilConverged({ cluster }: StepContext, full: readonly string[]): Promise<void> {
  const all = [...full, "fern"];
  return cluster.until(
    `${all.join(", ")} are one cluster`,
    () =>
      all.map((id) => cluster.state(id)).every((it) =>
        it?.spare === 1 && all.every((id) => it.tiers[`node/${id}`] === 3)
      ),
  );
}

/** Runs a mycnet command with a node's configuration. @returns its output. */
async function run(
  { cluster, program, signal }: StepContext,
  id: string,
  line: string,
): Promise<string> {
  signal.throwIfAborted();
  const [file, ...args] = [
    ...program.slice(0, -1),
    ...line.split(" "),
    "--config",
    cluster.configPath(id),
    ...line.startsWith("init") ? [] : ["--node", id],
  ];
  const { success, stdout, stderr } = await new Deno.Command(file, {
    args,
    cwd: cluster.folder,
    signal,
  }).output();
  const [result, notes] = [stdout, stderr].map((it) => new TextDecoder().decode(it).trimEnd());
  if (!success) throw new Error(`mycnet ${line} failed: ${notes}`);
  return result || notes;
}

/** Like `run`, and prints the command and its output. */
async function show(site: StepContext, id: string, line: string): Promise<string> {
  const text = await run(site, id, line);
  const shown = text.replaceAll(site.cluster.folder, ".").replace(/^(?=.)/gm, " ".repeat(12));
  site.say(`$ mycnet ${line}\n${shown}`);
  return text;
}
