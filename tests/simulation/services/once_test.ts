// Keyed work of every kind is repeated from random nodes and gateways, while faults strike.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  CallError,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import { Random } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { scenario } from "../harness.ts";
import { Cluster, sleep } from "../queues/fixture.ts";

const add = { input: z.string(), output: z.int() };
const bank = defineService("bank", { version: 1, methods: { add } });
const mailer = defineService("mailer", { version: 1, methods: { add } });
const account = defineSession("account", {
  version: 1,
  shards: 2,
  state: z.int(),
  methods: { add, count: { input: z.void(), output: z.int() } },
});
const counters = defineTable("counter", { shards: 2, state: z.object({ n: z.int() }) });
const mails = defineQueue("mails", { version: 1, input: z.string() });
const order = defineWorkflow("order", {
  version: 1,
  shards: 2,
  input: z.null(),
  signals: { item: z.null() },
  status: z.int(),
});
const open = { authorize: () => true };
const ada = { name: "ada" };
const keyed = (idempotencyKey: string) => ({ idempotencyKey, timeout: "8s" });
const patient = { timeout: "2m" };

/** Each kind submits the work of a key, and counts its effects at the end. */
function kindsOf(effects: Map<string, number>) {
  const note = (key: string) => void effects.set(key, (effects.get(key) ?? 0) + 1);
  const noted = (_: Node, key: string) => effects.get(key) ?? 0;
  const inSession = (node: Node, key: string) =>
    node.session(account, key).count(undefined, patient);
  const kinds = {
    service: [(node, key) => node.client(bank).add(key, keyed(key)), noted],
    gatewayService: [(node, key) => asClient(node, ada).client(bank).add(key, keyed(key)), noted],
    session: [(node, key) => node.session(account, key).add(key, keyed(key)), inSession],
    gatewaySession: [
      (node, key) => asClient(node, ada).session(account, key).add(key, keyed(key)),
      inSession,
    ],
    transaction: [
      (node, key) => node.transaction((tx) => tx.session(account, key).add(key), keyed(key)),
      inSession,
    ],
    table: [
      (node, key) => node.table(counters).insert(key, { n: 1 }, keyed(key)),
      async (node, key) => (await node.table(counters).get(key, patient))?.n ?? 0,
    ],
    job: [
      async (node, key) => {
        const { duplicate } = await node.queue(mails).add(key, { id: key, timeout: "8s" });
        if (!duplicate) note(key);
      },
      async (node, key) => Math.max(noted(node, key), await node.queue(mails).get(key) ? 1 : 0),
    ],
    signal: [
      (node, key) =>
        node.workflow(order, key).signal("item", null, {
          idempotencyKey: key,
          start: { input: null },
        }),
      (node, key) => node.workflow(order, key).getStatus().then((it) => it ?? 0, () => 0),
    ],
  };
  return { kinds, note };
}

function hostData(node: Node): void {
  node.host(account, {
    create: () => 0,
    add: (_, context) => ++context.state,
    count: (_, { state }) => state,
  }, open);
  node.host(counters);
  node.host(order, async (_, run) => {
    for (let items = 1;; items++) {
      await run.signal("item");
      run.setStatus(items);
    }
  });
}

let seed = 0;
scenario(
  "keyed work has its effect once, through slow handlers, outages, crashes and deploys",
  { seeds: 10, runs: 1, maxVirtualMs: 3_600_000, stopNodes: false },
  async (sim) => {
    const random = new Random(++seed);
    const effects = new Map<string, number>();
    const { kinds, note } = kindsOf(effects);
    const failed = new Set<string>();
    const noteFailure = (key: string) => (error: unknown) => {
      failed.add(key);
      throw error;
    };
    const serve = (node: Node) =>
      node.serve(bank, {
        async add(key, { signal }) {
          if (random.chance(0.1)) throw new CallError("no_quorum", "later", { mayHaveRun: false });
          note(key);
          // The slow ones outlast their callers, and some of them a drain.
          await sleep(random.chance(0.3) ? 8000 + random.below(30_000) : random.below(1500), signal)
            .catch(noteFailure(key));
          await node.client(mailer).add(key).catch(noteFailure(key));
          return effects.get(key)!;
        },
      }, open);
    const cluster = await Cluster.start(sim, "abc", hostData);
    const servers = [await cluster.add("s1", serve), await cluster.add("s2", serve)];
    const mailServer = await cluster.add("m", (node) => node.serve(mailer, { add: () => 1 }));
    const callers = [await cluster.add("c1"), await cluster.add("c2"), await cluster.add("c3")];
    await sim.run(10_000);

    const submitted: [kind: string, key: string][] = [];
    const answered = new Set<string>();
    const pending: Promise<unknown>[] = [];
    const submit = ([kind, key]: [string, string]) => {
      const work = kinds[kind][0](random.pick(callers).value, key);
      pending.push(work.then(() => answered.add(key), () => {}));
    };
    const load = async (rounds: number) => {
      for (let round = 0; round < rounds; round++) {
        const kind = random.pick(Object.keys(kinds));
        submitted.push([kind, `${kind}-${submitted.length}`]);
        for (
          const work of [
            submitted.at(-1)!,
            random.pick(submitted.slice(-4)),
            random.pick(submitted),
          ]
        ) {
          submit(work);
        }
        await sim.run(random.below(600));
      }
    };
    const names = [...cluster.hosts, ...servers, mailServer, ...callers].map((it) => it.name);
    const faults = {
      async crash(victim) {
        victim.crash();
        await load(6);
        await victim.start();
      },
      async partition({ name }) {
        using _cut = sim.partition([name], names.filter((it) => it !== name));
        await load(15);
      },
      deploy: ({ name }) => Promise.all([sim.restart(name), load(6)]),
    };
    for (const fault of Object.values(faults)) {
      for (const victims of [servers, cluster.hosts]) {
        await load(8);
        await fault(random.pick(victims));
        await sim.run(5000);
      }
    }
    await Promise.all([mailServer.stop(), load(25)]);
    await mailServer.start();
    await sim.run(45_000);
    for (const work of submitted) submit(work);
    await Promise.all(pending);
    await sim.run(5000);

    for (const [kind, key] of submitted) {
      const count = await kinds[kind][1](cluster.node, key);
      assert.ok(count <= 1, `${key} had ${count} effects`);
      if (answered.has(key)) assert.equal(count, 1, key);
      // Only a failure of its handler or its server keeps a key from being answered in the end.
      else assert.match(kind, /service/i);
    }
    assert.ok(failed.size > 0, "no handler has failed");
    assert.deepEqual(failed.intersection(answered), new Set());
    const others = submitted.length - failed.size;
    assert.ok(answered.size > others * 0.9, `${answered.size} of ${others}`);
  },
);
