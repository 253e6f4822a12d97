// The metrics that the alerts on the application's work read.
import assert from "node:assert/strict";
import { z } from "zod";
import { admin } from "../../../core/contracts/admin.ts";
import { services } from "../../../core/contracts/services.ts";
import { defineService, defineSession, defineTopic, type Node } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, once, queueOf, sleep } from "../queues/fixture.ts";
import { flow, throwing } from "../workflows/fixture.ts";

const token = "0123456789abcdef-test";
const plugins = { admin: { listen: false, token }, prometheus: {} };
const fail = throwing(new Error("no database"));
const pdf = defineService("pdf", {
  version: 1,
  methods: { render: { input: z.void(), output: z.void(), idempotent: true } },
});

async function read(node: Node, path: string): Promise<string> {
  const headers = { authorization: `Bearer ${token}` };
  const response = await node.get(admin).fetch(new Request(`http://localhost${path}`, { headers }));
  return await response.text();
}

/** Returns the values of a metric's series that have all these labels. */
async function values(node: Node, name: string, ...labels: string[]): Promise<number[]> {
  return (await read(node, "/metrics")).split("\n")
    .filter((line) => line.startsWith(`${name}{`) && labels.every((it) => line.includes(it)))
    .map((line) => Number(line.split(" ").at(-1)));
}

async function total(nodes: Node[], name: string, ...labels: string[]): Promise<number> {
  const all = await Promise.all(nodes.map((it) => values(it, name, ...labels)));
  return all.flat().reduce((sum, it) => sum + it, 0);
}

scenario("a caller counts its calls once, also those that find no server", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a", undefined, plugins);
  const serving = node.serve(pdf, { render() {} });
  const { render } = node.client(pdf);
  await render();
  await render(undefined, { hedge: true });
  await serving[Symbol.asyncDispose]();
  await assert.rejects(render());
  await assert.rejects(render(undefined, { hedge: true }));
  await assert.rejects(node.get(services).call("pdf", "render", undefined));
  assert.deepEqual(await values(node, "mycnet_client_calls_total"), [5]);
  const labels = ['service="pdf"', 'method="render"', 'code="unavailable"'];
  assert.deepEqual(await values(node, "mycnet_client_errors_total", ...labels), [3]);
});

scenario("calls to made-up names add a limited number of series", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a", undefined, plugins);
  await Promise.allSettled(
    Array.from({ length: 150 }, (_, at) => node.get(services).call(`s${at}`, "m", null)),
  );
  assert.equal((await values(node, "mycnet_client_errors_total")).length, 101);
  assert.deepEqual(await values(node, "mycnet_client_errors_total", "(other)"), [50]);
  await assert.rejects(node.client(pdf).render());
  assert.deepEqual(await values(node, "mycnet_client_errors_total", "pdf"), [1]);
});

scenario("waiting for a run or a job is no slow call and no error", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a", undefined, plugins);
  node.host(flow, (_, run) => run.sleep("cooling off", "50s"));
  const job = await node.queue(queueOf()).add(null);
  const run = await node.workflow(flow, "r").start(null);
  await assert.rejects(run.result({ timeout: "3s" }));
  await assert.rejects(node.queue(queueOf()).result(job.id, { timeout: "3s" }));
  await run.result();
  assert(await total([node], "mycnet_service_call_duration_seconds_sum", '"flow"') < 1);
  for (const name of ["mycnet_service_errors_total", "mycnet_client_errors_total"]) {
    assert.deepEqual(await values(node, name, "deadline_exceeded"), []);
  }
});

scenario("a queue's counters have only what has happened on their node", once, async (sim) => {
  const cluster = await Cluster.start(sim, "abc", undefined, plugins);
  const mails = queueOf({ attempts: 2 });
  const { value: worker } = await cluster.add("w", (it) => it.work(mails, (ok) => ok || fail()));
  for (const ok of [true, true, false]) await worker.queue(mails).add(ok);
  await sim.run(30_000);
  const counters = (nodes: Node[]) =>
    Promise.all(
      ["added", "completed", "failed", "failed_attempts"]
        .map((it) => total(nodes, `mycnet_queue_${it}_total`)),
    );
  const nodes = cluster.hosts.map((it) => it.value);
  assert.deepEqual(await counters(nodes), [3, 2, 1, 2]);
  const workers = await Promise.all(nodes.map((it) => total([it], "mycnet_queue_workers")));
  const [primary] = nodes.splice(workers.indexOf(1), 1);
  await sim.stop(primary.id);
  const { id } = await worker.queue(mails).add(true);
  await worker.queue(mails).result(id);
  assert.deepEqual(await counters(nodes), [1, 1, 0, 0]);
  assert.equal(await total(nodes, "mycnet_raft_leader"), 1);
  await worker.queue(mails).pause();
  assert.equal(await total(nodes, "mycnet_queue_paused"), 1);
});

scenario("a cron job is failing until it succeeds", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a", undefined, plugins);
  const { node } = cluster;
  let isBroken = true;
  const program = (it: Node) => it.cron("tidy", "*/10 * * * * *", () => isBroken && fail());
  const { value: worker } = await cluster.add("w", program);
  const failing = async () =>
    JSON.parse(await read(node, "/api/v1/cluster/application")).failingCronJobs;
  const gauge = () => values(worker, "mycnet_cron_consecutive_failures", 'cron_job="tidy"');
  await sim.run(35_000);
  const [count] = await gauge();
  assert(count >= 3);
  assert.deepEqual(await failing(), [{ job: "tidy", count }]);
  isBroken = false;
  await sim.run(11_000);
  assert.deepEqual(await gauge(), [0]);
  assert.equal(await failing(), undefined);
});

scenario("timers that wait and requests that fail are counted", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a", undefined, plugins);
  const method = { input: z.void(), output: z.void(), timeout: "1h" } as const;
  const clock = defineSession("clock", {
    version: 1,
    shards: 1,
    state: z.int(),
    methods: { set: method, ring: method },
  });
  node.host(clock, {
    create: () => 0,
    set: (_, context) => context.setTimer("alarm", { after: "10s", method: "ring" }),
    ring: async () => void await sleep(60_000),
  });
  const lag = () => total([node], "mycnet_sessions_timer_lag_seconds");
  await node.session(clock, "k").set();
  assert.equal(await lag(), 0);
  await sim.run(40_000);
  assert.equal(Math.round(await lag()), 30);
  await sim.run(40_000);
  assert.equal(await lag(), 0);

  node.handle("custom.ask", fail);
  await assert.rejects(node.request("a", "custom.ask", new Uint8Array()));
  assert.equal(await total([node], "mycnet_communication_requests_failed_total"), 1);
});

extendedScenario("a rolling restart of a busy cluster counts no failure", once, async (sim) => {
  const mails = queueOf();
  const method = { input: z.void(), output: z.void() };
  const ticket = defineSession("ticket", {
    version: 1,
    shards: 2,
    history: "1h",
    state: z.int(),
    methods: { open: method, close: method },
  });
  const opened = defineTopic("ticket.opened", z.int());
  const program = async (node: Node) => {
    node.host(ticket, {
      create: () => 0,
      open: (_, context) => context.setTimer("due", { after: "4s", method: "close" }),
      close: (_, context) => void context.state++,
    });
    node.follow(ticket, "search", () => {});
    node.serve(pdf, { render() {} });
    node.work(mails, () => sleep(500));
    node.host(flow, async (_, run) => {
      await run.step("prepare", () => sleep(500));
      await run.sleep("cooling off", "40s");
    });
    node.cron("tidy", "*/5 * * * * *", () => sleep(500));
    await node.subscribe(opened, {}, () => {});
  };
  const cluster = await Cluster.start(sim, "abc", program, plugins);
  const { value: caller } = await cluster.add("w");
  const results: Promise<unknown>[] = [];
  const failures = [
    /^mycnet_(client_errors|queue_failed|cron_consecutive_failures|job_problem)/,
    /^mycnet_sessions_(timers_failed|consumer_failures)/,
    /^mycnet_communication_(messages_failed|requests_failed|topic_values_dropped)/,
    /^mycnet_workflow_.*"(failed|stuck)"/,
  ];
  const isFailure = (line: string) => failures.some((it) => it.test(line)) && !line.endsWith(" 0");
  const work = async (...nodes: Node[]) => {
    for (let round = 0; round < 5; round++) {
      await caller.client(pdf).render();
      await caller.queue(mails).add(null);
      await caller.session(ticket, `t${round}`).open();
      await caller.publish(opened, {}, round);
      results.push((await caller.workflow(flow, `r${results.length}`).start(null)).result());
      await sim.run(3000);
    }
    for (const node of [caller, ...nodes]) {
      const lines = (await read(node, "/metrics")).split("\n");
      assert.deepEqual(lines.filter(isFailure), []);
    }
  };
  for (const host of cluster.hosts) {
    await work(...cluster.hosts.map((it) => it.value));
    await sim.stop(host.name);
    await work();
    await sim.restart(host.name);
  }
  await work(...cluster.hosts.map((it) => it.value));
  await Promise.all(results);
});
