/** Restarts of nodes that keep getting long work of every kind, and of work that awaits other work. */
import assert from "node:assert/strict";
import { z } from "zod";
import { bulk, maintenance } from "../../../core/mod.ts";
import {
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { startSupervised } from "../services/render_farm.ts";

const once = { seeds: 1, runs: 1 } as const;
const patient = { timeout: "2h" };
const id = z.string();

const studio = defineService("studio", {
  version: 1,
  methods: {
    render: { input: id, output: z.void() },
    frames: { input: id, stream: z.int() },
    order: { input: id, output: z.void() },
    ping: { input: z.void(), output: z.void() },
  },
});
const agency = defineService("agency", {
  version: 1,
  methods: { forward: { input: id, output: z.void() } },
});
const project = defineSession("project", {
  version: 1,
  shards: 6,
  history: "1d",
  state: z.object({ note: z.string() }),
  methods: {
    edit: { input: id, output: z.void() },
    plan: { input: id, output: z.void() },
    archive: { input: id, output: z.void(), timeout: "5m" },
  },
});
const builds = defineQueue("builds", { version: 1, input: id });
const publish = defineWorkflow("publish", { version: 1, input: id, shards: 6 });
const review = defineMessage("custom.review", id);

/** Records which work has begun and ended. Work whose process stops never ends. */
class Ledger {
  readonly begun: string[] = [];
  readonly ended: string[] = [];
  readonly #sim: Simulation;

  constructor(sim: Simulation) {
    this.#sim = sim;
  }

  async work(node: Node, name: string): Promise<void> {
    this.begun.push(name);
    // Longer than a drain, and shorter than the idle timeout of a transfer.
    await this.#sim.run(10_000 + this.#sim.random.below(15_000));
    if (!node.restarting) this.ended.push(name);
  }

  assertEachRanOnce(): void {
    assert.deepEqual(this.ended.toSorted(), this.begun.toSorted());
    assert.deepEqual(this.begun.filter((it, at) => this.begun.indexOf(it) !== at), []);
    const cuts = this.#sim.logs.filter((it) => /is aborted|wait is over/.test(it.message));
    assert.deepEqual(cuts.map((it) => it.fields?.work ?? it.message), []);
  }
}

function hostData(node: Node, ledger: Ledger): void {
  node.host(project, {
    create: () => ({ note: "" }),
    edit: (name) => ledger.work(node, `session call ${name}`),
    plan(name, { state, setTimer }) {
      state.note = name;
      setTimer("archive", { method: "archive", input: name, after: "1s" });
    },
    archive: (name) => ledger.work(node, `timer ${name}`),
  });
  node.host(publish, async (name, run) => {
    await run.step("encode", () => ledger.work(node, `first step ${name}`), { timeout: "5m" });
    await run.step("upload", () => ledger.work(node, `second step ${name}`), { attempts: 1 });
  });
}

/** Makes a node the only one that serves, builds, reports, follows and receives. */
function serveAll(node: Node, ledger: Ledger): void {
  node.serve(studio, {
    render: (name) => ledger.work(node, `call ${name}`),
    async *frames(name) {
      yield 0;
      await ledger.work(node, `stream ${name}`);
    },
    async order(name, { signal }) {
      await ledger.work(node, `order ${name}`);
      await node.client(studio).render(`own ${name}`, patient);
      await node.client(agency).forward(`forwarded ${name}`, patient);
      const queue = node.queue(builds);
      await queue.result((await queue.add(`awaited ${name}`)).id, { signal });
      await node.workflow(publish, name).execute(`awaited ${name}`);
    },
    ping() {},
  });
  node.work(builds, (name) => ledger.work(node, `job ${name}`), { concurrency: 4 });
  node.get(bulk).handle("film", async (transfer) => {
    await Array.fromAsync(transfer.accept());
    await ledger.work(node, `transfer ${transfer.metadata.name}`);
  });
}

/** Offers one piece of each kind of work, and resolves when those that answer have. */
async function offerWork(client: Node, name: string): Promise<void> {
  const film = () => ReadableStream.from([new Uint8Array(1)]);
  const sendFilm = (): Promise<unknown> =>
    client.get(bulk).send("worker", "film", film, { metadata: { name } })
      .catch(() => new Promise((resolve) => setTimeout(resolve, 5000)).then(sendFilm));
  await Promise.all([
    client.client(studio).render(name, patient),
    client.client(studio).render(`keyed ${name}`, { ...patient, idempotencyKey: name }),
    Array.fromAsync(client.client(studio).frames(name, patient)),
    client.session(project, `edited ${name}`).edit(name, patient),
    client.session(project, `planned ${name}`).plan(name, { timeout: "1m" }),
    client.queue(builds).add(name),
    client.workflow(publish, name).execute(name),
    client.send("worker", review, name, { reliability: "guaranteed" }),
    sendFilm(),
  ]);
}

extendedScenario("restarts under every kind of long work cut and repeat none", {
  seeds: 2,
  runs: 1,
}, async (sim) => {
  const ledger = new Ledger(sim);
  const mirrored = new Set();
  let isOver = false;
  for (const name of ["hub", "b", "c"]) {
    await startSupervised(sim, name, "sclerotia", (node) => hostData(node, ledger));
  }
  await startSupervised(sim, "worker", "sclerotia", (node) => {
    serveAll(node, ledger);
    node.handle(review, (name) => ledger.work(node, `message ${name}`));
    node.cron("report", "* * * * *", ({ at }) => isOver || ledger.work(node, `cron run ${at}`));
    node.follow(project, "mirror", async (changes) => {
      const notes = changes.map((it) => it.state?.note).filter((it) => it && !mirrored.has(it));
      if (notes.length > 0) await ledger.work(node, `batch ${notes[0]}`);
      for (const it of notes) mirrored.add(it);
    });
  });
  const client = (await startSupervised(sim, "client", "sclerotia")).value;
  await sim.run(20_000);

  const offered: Promise<void>[] = [];
  const load = (async () => {
    while (!isOver) {
      offered.push(offerWork(client, `${offered.length}`));
      await sim.run(10_000 + sim.random.below(10_000));
    }
  })();
  await sim.run(30_000 + sim.random.below(30_000));
  await client.cluster.rollingRestart({ only: ["hub", "b", "c", "worker"] });
  isOver = true;
  await load;
  await Promise.all(offered);
  const kinds = ["call", "call keyed", "stream", "session call", "timer", "job", "first step"];
  const wanted = [...kinds, "second step", "message", "transfer"]
    .flatMap((kind) => offered.map((_, at) => `${kind} ${at}`));
  const isDone = () =>
    wanted.every((it) => ledger.begun.includes(it)) && mirrored.size === offered.length;
  await sim.until(isDone, 10 * 60_000);
  await sim.run(45_000);
  ledger.assertEachRanOnce();
  assert.ok(ledger.ended.some((it) => it.startsWith("cron run")));
});

/** Starts a hub, and a worker that hosts and serves everything but `agency`. */
async function startPair(sim: Simulation) {
  const ledger = new Ledger(sim);
  const { value: hub } = await startSupervised(sim, "hub", "sclerotia", (node) => {
    node.serve(agency, { forward: (name) => node.client(studio).render(name, patient) });
  });
  await startSupervised(sim, "worker", "sclerotia", (node) => {
    serveAll(node, ledger);
    node.host(publish, (name, run) => run.step("encode", () => ledger.work(node, `step ${name}`)));
  });
  await sim.run(20_000);
  return { hub, ledger };
}

extendedScenario("a waiting node starts what its running work awaits", once, async (sim) => {
  const { hub, ledger } = await startPair(sim);
  const order = hub.client(studio).order("x", patient);
  await sim.until(() => ledger.begun.length > 0);
  const restart = hub.cluster.rollingRestart({ only: ["worker"] });
  await sim.run(2000);
  await hub.workflow(publish, "other").start("other");
  const other = hub.client(studio).render("other", patient);
  await order;
  const awaited = ["order x", "call own x", "call forwarded x", "job awaited x", "step awaited x"];
  assert.deepEqual(ledger.begun, awaited);
  await Promise.all([restart, other, hub.workflow(publish, "other").result()]);
  ledger.assertEachRanOnce();
});

scenario("a waiting node answers the calls that end before its running work", once, async (sim) => {
  const { hub, ledger } = await startPair(sim);
  const client = hub.client(studio);
  client.render("first", { timeout: "2m" });
  await sim.until(() => ledger.begun.length > 0);
  await hub.get(maintenance).quiesce!("worker", "turn", 8000, 15 * 60_000);
  const later = client.render("later", { timeout: "3m" });
  const sinceMs = sim.now;
  await client.ping(undefined, { timeout: "1m" });
  assert.ok(sim.now - sinceMs < 100);
  await sim.run(6000);
  assert.deepEqual(ledger.begun, ["call first"]);
  await later; // The lease has ended.
});
