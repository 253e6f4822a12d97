// A rolling restart deploys a program whose additions degrade health until the deploy has ended.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNodeWith } from "../../../core/node/create_node.ts";
import { catalog } from "../../../plugins/catalog/mod.ts";
import { defineSession, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { sampled } from "../../harness/seeds.ts";
import { extendedScenario, scenario, work } from "../harness.ts";

const once = { seeds: 1, runs: 1 };

function hostUsers(node: Node, indexes = {}, shards = 6, onReady?: () => void) {
  const user = defineSession("user", {
    version: 1,
    shards,
    state: z.object({ email: z.string() }),
    methods: { setEmail: { input: z.string(), output: z.void() } },
    indexes,
  });
  const serving = node.host(user, {
    create: () => ({ email: "" }),
    setEmail: (email, { state }) => void (state.email = email),
  });
  if (onReady) serving.whenReady({ timeout: "5m" }).then(onReady, () => {});
  return user;
}

/** Starts three supervised nodes, which run `program` at each start. */
async function start(sim: Simulation, program: (node: Node) => void): Promise<SimNode<Node>[]> {
  const names = ["a", "b", "c"];
  const plugins = { static: { seeds: names.map((it) => `${it}:7000`) }, raft: true };
  const startNode = simulatedNode({ node: { supervised: true }, plugins });
  const nodes: SimNode<Node>[] = [];
  for (const name of names) {
    const started = await sim.node(name, async (host, context) => {
      const node = await startNode(host, context);
      program(node);
      void node.closed.then(() => node.restarting ? sim.restart(name) : undefined);
      return node;
    });
    nodes.push(started);
  }
  await sim.run(20_000);
  return nodes;
}

/** Deploys to all nodes, and returns their health reasons afterwards. */
async function deploy(sim: Simulation, nodes: readonly SimNode<Node>[]): Promise<string[]> {
  const result = await nodes[0].value.cluster.rollingRestart({ delay: "30s" });
  assert.deepEqual(result, { restarted: ["b", "c"], restartsSelf: true });
  await sim.run(30_000);
  return nodes.flatMap((it) => it.value.health().reasons);
}

extendedScenario("it goes on while a new session type has only one copy", once, async (sim) => {
  let isDeployed = false;
  const nodes = await start(sim, (node) => void (isDeployed && hostUsers(node)));
  isDeployed = true;
  assert.deepEqual(await deploy(sim, nodes), []);
});

/** Stores an email in many sessions, and deploys a unique index of it. */
async function deployUniqueIndex(sim: Simulation, emailOf: (at: number) => string) {
  let indexes = {};
  let user;
  const nodes = await start(sim, (node) => void (user = hostUsers(node, indexes)));
  for (let at = 0; at < 60; at++) {
    await nodes[0].value.session(user, `u${at}`).setEmail(emailOf(at));
  }
  indexes = { byEmail: { on: ["email"], unique: true } };
  return await deploy(sim, nodes);
}

extendedScenario("it goes on when a new unique index finds duplicates", once, async (sim) => {
  assert.match(`${await deployUniqueIndex(sim, (at) => `e${at % 30}`)}`, /has duplicates/);
});

extendedScenario("it stops when a new index cannot hold the sessions", once, async (sim) => {
  await assert.rejects(deployUniqueIndex(sim, (at) => `${at}`.repeat(2000)), {
    code: "timeout",
    message: /"b" to be healthy.*cannot hold a session/,
  });
});

extendedScenario(
  "an absent voter does not excuse broken code on the Raft leader",
  once,
  async (sim) => {
    let indexes = {};
    let user;
    const plugins = { static: { seeds: ["a:7000"] }, raft: true };
    const nodes = await start(sim, (node) => void (user = hostUsers(node, indexes)));
    for (const name of "de") await sim.node(name, simulatedNode({ plugins }));
    for (let at = 0; at < 60; at++) {
      await nodes[0].value.session(user, `u${at}`).setEmail(`${at}`.repeat(2000));
    }
    await sim.run(15_000);
    await sim.stop("e");
    await sim.run(10_000);
    assert.match(`${nodes[0].value.health().reasons}`, /voters are unreachable/);
    indexes = { byEmail: { on: ["email"], unique: true } };
    const options = { only: ["a", "c"], delay: "30s", timeout: "45s" };
    await assert.rejects(nodes[1].value.cluster.rollingRestart(options), {
      message: /"a" to be healthy.*cannot hold a session/,
    });
  },
);

extendedScenario(
  "it stops at other shards, also on a node that was degraded",
  once,
  async (sim) => {
    let shards = 6;
    const indexes = {};
    let user;
    const nodes = await start(sim, (node) => void (user = hostUsers(node, indexes, shards)));
    for (let at = 0; at < 60; at++) await nodes[0].value.session(user, `u${at}`).setEmail("same");
    indexes.byEmail = { on: ["email"], unique: true };
    await deploy(sim, nodes);
    assert.equal(nodes[1].value.health().status, "degraded");
    shards = 7;
    await assert.rejects(deploy(sim, nodes), {
      code: "timeout",
      message: /"b" .*with 7 shards/,
      remedy: /go back to the previous version.*--only b,c,a/,
    });
    shards = 6;
    assert.doesNotMatch(`${await deploy(sim, nodes)}`, /7 shards/);
  },
);

/** Starts a cluster, and restarts some nodes by hand with another number of shards. */
async function startWithMistake(sim: Simulation, mistaken: string) {
  let shards = 6;
  let user;
  const nodes = await start(sim, (node) => void (user = hostUsers(node, {}, shards)));
  const keys = Array.from({ length: 30 }, (_, at) => `u${at}`);
  const write = () => Promise.all(keys.map((it) => nodes[0].value.session(user, it).setEmail(it)));
  await write();
  shards = 7;
  for (const name of mistaken) {
    await nodes["abc".indexOf(name)].stop();
    await sim.restart(name);
    await sim.run(15_000);
  }
  shards = 6;
  return { nodes, write };
}

extendedScenario(
  "a host whose shards are out names the node with other shards",
  once,
  async (sim) => {
    const { nodes } = await startWithMistake(sim, "bc");
    await sim.run(15_000);
    assert.match(
      `${nodes[0].value.health().reasons}`,
      /some nodes answer but do not host "user"; check their health first: "b", "c"/,
    );
  },
);

extendedScenario("it repairs the node with other shards first", once, async (sim) => {
  const { nodes } = await startWithMistake(sim, "c");
  const { restarted } = await nodes[0].value.cluster.rollingRestart();
  assert.deepEqual(restarted, ["c", "b"]);
});

scenario(
  "a node with other shards does not restart the others before itself",
  once,
  async (sim) => {
    const { nodes } = await startWithMistake(sim, "a");
    await assert.rejects(nodes[0].value.cluster.rollingRestart(), {
      code: "unavailable",
      remedy: /--only a/,
    });
  },
);

for (const mistaken of sampled(["abc", "acb", "bac", "bca", "cab", "cba", "bc", "cb"])) {
  extendedScenario(
    `it repairs other shards that were deployed to ${mistaken}`,
    once,
    async (sim) => {
      const { nodes, write } = await startWithMistake(sim, mistaken);
      assert.deepEqual(await deploy(sim, nodes), []);
      await write();
    },
  );
}

for (const mistaken of ["b", "c"]) {
  extendedScenario(
    `broken code stops at "${mistaken}", which had other shards`,
    once,
    async (sim) => {
      let shards = 6;
      const indexes = {};
      let user;
      const nodes = await start(sim, (node) => void (user = hostUsers(node, indexes, shards)));
      for (let at = 0; at < 60; at++) {
        await nodes[0].value.session(user, `u${at}`).setEmail(`${at}`.repeat(2000));
      }
      shards = 7;
      const only = [mistaken];
      await assert.rejects(nodes[0].value.cluster.rollingRestart({ only }), { code: "timeout" });
      shards = 6;
      indexes.byEmail = { on: ["email"], unique: true };
      const message = new RegExp(`"${mistaken}" to be healthy.*cannot hold a session`);
      await assert.rejects(deploy(sim, nodes), { code: "timeout", message });
    },
  );
}

extendedScenario("a node is judged by its health at its own turn", once, async (sim) => {
  let shards = 6;
  const indexes = {};
  let user;
  const nodes = await start(sim, (node) => {
    // Only the code of "c" is broken.
    user = hostUsers(node, node.self.id === "c" ? indexes : {}, shards);
  });
  for (let at = 0; at < 60; at++) {
    await nodes[0].value.session(user, `u${at}`).setEmail(`${at}`.repeat(2000));
  }
  shards = 7;
  await assert.rejects(deploy(sim, nodes), { code: "timeout" });
  await sim.until(() => nodes[2].value.health().status === "degraded", 120_000);
  shards = 6;
  indexes.byEmail = { on: ["email"], unique: true };
  await assert.rejects(deploy(sim, nodes), { code: "timeout", message: /"c" to be healthy/ });
});

extendedScenario(
  "the way back includes the nodes that already run the new code",
  once,
  async (sim) => {
    let shards = 6;
    const nodes = await start(sim, (node) => {
      if (node.self.id !== "b") hostUsers(node, {}, shards);
    });
    shards = 7;
    await assert.rejects(deploy(sim, nodes), { message: /"c" .*7 shards/, remedy: /--only b,c,a/ });
  },
);

scenario(
  "it names the shards if the program serves only once they are ready",
  once,
  async (sim) => {
    let shards = 6;
    const handlers = { again: () => "", once: () => "", async *count() {} };
    const nodes = await start(sim, (node) => {
      hostUsers(node, {}, shards, () => void node.serve(work, handlers));
    });
    shards = 7;
    await assert.rejects(deploy(sim, nodes), { code: "timeout", message: /"b" .*with 7 shards/ });
  },
);

extendedScenario("it repairs a node whose program waits for other shards", once, async (sim) => {
  let shards = 6;
  const nodes: SimNode<Node>[] = [];
  for (const id of ["a", "b", "c"]) {
    const started = await sim.node(id, async (host, context) => {
      const program = Promise.withResolvers<void>();
      const node = await createNodeWith(catalog, {
        config: false,
        cwd: "/",
        host,
        adapt: context.substitute,
        readyAfter: program.promise,
        node: { id, cluster: "c", type: "sclerotia", bindAddress: "0.0.0.0:7000" },
        supervised: true,
        plugins: {
          "identity": { insecure: true, folder: false },
          "admin": false,
          "http-gateway": false,
          "static": { seeds: ["a:7000", "b:7000", "c:7000"] },
          "file": {},
          "raft": { bootstrap: id === "a" },
        },
      });
      hostUsers(node, {}, shards, program.resolve);
      void node.closed.then(() => node.restarting ? sim.restart(id) : undefined);
      return node;
    });
    nodes.push(started);
  }
  await sim.run(20_000);
  shards = 7;
  await assert.rejects(deploy(sim, nodes), { code: "timeout", message: /"b" .*with 7 shards/ });
  shards = 6;
  assert.deepEqual(await deploy(sim, nodes), []);
});

extendedScenario(
  "a restarted host that reaches no other host has not caught up",
  once,
  async (sim) => {
    const plugins = { static: { seeds: ["a:7000"] }, raft: true };
    await sim.node("a", simulatedNode({ plugins }));
    const worker = simulatedNode({
      node: { type: "rhizomorph" },
      plugins: { ...plugins, file: {} },
    });
    const hosts: SimNode<Node>[] = [];
    for (const name of ["x", "y", "z"]) {
      const started = await sim.node(name, async (host, context) => {
        const node = await worker(host, context);
        hostUsers(node);
        return node;
      });
      hosts.push(started);
    }
    await sim.run(20_000);
    assert.equal(hosts[0].value.health().waitingFor, undefined);
    await hosts[0].stop();
    await sim.run(5000);
    sim.partition(["x"], ["y", "z"]);
    await sim.restart("x");
    await sim.run(20_000);
    assert.match(hosts[0].value.health().waitingFor ?? "", /copies of "user"/);
    await sim.run(100_000);
    assert.match(hosts[0].value.health().waitingFor ?? "", /copies of "user"/);
  },
);
