// A cluster runs on the five templates of `mycnet new --plugin`, without their built-in counterparts.
import assert from "node:assert/strict";
import { z } from "zod";
import balancer from "../../cli/new/templates/balancer.ts";
import discovery from "../../cli/new/templates/discovery.ts";
import memoryExchange from "../../cli/new/templates/memory_exchange.ts";
import sporeExchange from "../../cli/new/templates/spore_exchange.ts";
import transport from "../../cli/new/templates/transport.ts";
import { createNode, defineService, type Node } from "../../mod.ts";
import { coordination, createHost } from "../../core/mod.ts";
import { initCluster } from "../../plugins/cluster/identity/authority.ts";
import { clusterTest } from "../harness/leaks.ts";
import { showLogOnTimeout, waitFor } from "../harness/wait.ts";

const names = defineService("names", {
  version: 1,
  methods: { get: { input: z.null(), output: z.string() } },
});
const tickets = defineService("tickets", {
  version: 1,
  methods: { next: { input: z.null(), output: z.number() } },
});

const types = {
  a: "sclerotia",
  b: "sclerotia",
  c: "sclerotia",
  client: "hyphae",
  job: "rhizomorph",
} as const;
const counterparts = ["tls", "static", "adaptive", "round_robin", "latent"];
const modes = {
  "defaults: false": {
    defaults: false,
    plugins: { "mycnet.stores": {} },
  },
  "false entries": {
    plugins: {
      ...Object.fromEntries(counterparts.map((it) => [it, false])),
      // Without `tls`, these are no defaults.
      "file": {},
      "swim": {},
      "admin": false,
      "http-gateway": false,
    },
  },
};

/** Starts nodes on the templates, and stops them all at the end. */
class Cluster {
  readonly folder = Deno.makeTempDirSync();
  readonly #nodes: Node[] = [];
  readonly #logs = new DisposableStack();
  readonly #mode;
  /** The number of choices that the template's balancer has made. */
  choices = 0;

  constructor(mode) {
    this.#mode = mode;
  }

  async start(id: keyof typeof types): Promise<Node> {
    const type = types[id];
    const stateDir = `${this.folder}/state`;
    await initCluster({ stateDir, cluster: "test", nodes: [{ id, type }], host: createHost() });
    const listens = type !== "hyphae";
    const log: unknown[] = [];
    this.#logs.use(showLogOnTimeout(id, () => log));
    const node = await createNode({
      config: false,
      cwd: this.folder,
      log: (...entry) => log.push(entry),
      node: { id, type, cluster: "test", stateDir, bindAddress: listens && "127.0.0.1:0" },
      ...this.#mode,
      plugins: {
        ...this.#mode.plugins,
        "ws": { use: transport, config: listens ? { bindAddress: "127.0.0.1:0" } : {} },
        "folder": { use: discovery, config: { folder: "nodes", intervalMs: 100 } },
        "least-busy": { use: this.#countingBalancer() },
        "files": { use: sporeExchange, config: { folder: "spores", intervalMs: 100 } },
        "services": { balancer: "least-busy" },
        ...(type === "sclerotia" && {
          "raft": { bootstrap: id === "a" },
          "memory-exchange": { use: memoryExchange },
          "replication": {},
        }),
        ...(!listens && { "swim": false }),
      },
    });
    this.#nodes.push(node);
    return node;
  }

  #countingBalancer() {
    return {
      ...balancer,
      setup: async (scope) => {
        const real = await balancer.setup(scope);
        const select = (...args) => {
          this.choices++;
          return real.select(...args);
        };
        return { ...real, select };
      },
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#nodes.map((it) => it.stop()));
    this.#logs.dispose();
    Deno.removeSync(this.folder, { recursive: true });
  }
}

async function untilHealthy(nodes: Node[]): Promise<void> {
  const read = () => nodes.map((it) => it.health());
  await waitFor("healthy nodes", read, (all) => all.every((it) => it.status === "healthy"));
}

for (const [name, mode] of Object.entries(modes)) {
  clusterTest(`a cluster runs on the five templates, with ${name}`, async () => {
    await using cluster = new Cluster(mode);
    const nodes = [await cluster.start("a"), await cluster.start("b"), await cluster.start("c")];
    let primary: Node;
    for (const node of nodes) {
      node.serve(names, { get: () => node.id });
      node.hostRegion("tickets", { bytes: 4096, requireBackup: true }, (region) => {
        primary = node;
        const sold = new Uint32Array(region.bytes.buffer, 0, 1);
        node.serve(tickets, { next: () => region.update(() => ++sold[0]) });
      });
    }

    const client = await cluster.start("client");
    const answered = new Set<string>();
    await waitFor("an answer of each server", async () => {
      answered.add(await client.client(names).get(null));
      return answered.size === nodes.length;
    });
    assert.ok(cluster.choices > 0);
    const patient = { timeout: "60s" };
    assert.equal(await client.client(tickets).next(null, patient), 1);
    await waitFor("three voters", async () => {
      const { voters } = await nodes[0].get(coordination).status({});
      return voters.length === 3;
    });
    const running = [...nodes, client].flatMap((node) => node.plugins().map((it) => it.id));
    const unwanted = counterparts.filter((it) => running.includes(it));
    assert.deepEqual(unwanted, []);
    await untilHealthy([...nodes, client]);

    const stopped = primary;
    let isStopping = true;
    const stopping = stopped.stop().finally(() => isStopping = false);
    let sold = 1;
    do {
      await client.client(names).get(null);
      assert.equal(await client.client(tickets).next(null, patient), ++sold);
    } while (isStopping);
    await stopping;
    assert.equal(await client.client(tickets).next(null, patient), ++sold);
    assert.notEqual(primary, stopped);

    const job = await cluster.start("job");
    await job.store("notes", z.string(), { tier: "latent" }).set("last", "words");
    await job.stop();
    const notes = primary.store("notes", z.string(), { tier: "latent" });
    await waitFor("the job's write", async () => await notes.get("last") === "words");
  });
}
