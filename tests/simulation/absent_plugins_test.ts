// What happens on and beside a node that lacks a plugin which most nodes run.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineService } from "../../mod.ts";
import { simulatedNode } from "../../simulation.ts";
import { scenario } from "./harness.ts";

const once = { seeds: 1, runs: 1 } as const;
const flagsOf = ({ value }) => value.store("flags", z.int(), { tier: "latent" });
const echo = defineService("echo", {
  version: 1,
  methods: { echo: { input: z.int(), output: z.int() } },
});

function start(sim, id, type, seeds, options = {}) {
  const plugins = { static: { seeds: seeds.map((it) => `${it}:7000`) }, ...options.plugins };
  return sim.node(id, simulatedNode({ ...options, node: { type }, plugins }));
}

async function virtualMs(sim, work) {
  const startedMs = sim.now;
  await work();
  return sim.now - startedMs;
}

scenario("a peer without spores does not hold up the first read", once, async (sim) => {
  await start(sim, "bare", "sclerotia", [], { defaults: false });
  const job = await start(sim, "job", "rhizomorph", ["bare"]);
  const readMs = await virtualMs(sim, () => flagsOf(job).get("absent"));
  assert.ok(readMs < 2500, `${readMs} ms`);
});

scenario("a peer without spores does not hold up a stop", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia", []);
  await start(sim, "bare", "sclerotia", [], { defaults: false });
  for (let count = 0; count < 6; count++) {
    const job = await start(sim, `job-${count}`, "rhizomorph", ["hub", "bare"]);
    job.value.serve(echo, { echo: (it) => it });
    await sim.run(1000);
    await flagsOf(job).set(job.value.id, count);
    const stopMs = await virtualMs(sim, () => job.stop());
    assert.ok(stopMs < 500, `${stopMs} ms`);
    assert.equal(await flagsOf(hub).get(`job-${count}`), count);
  }
});

scenario("a peer that starts to gossip on an open link catches up", once, async (sim) => {
  const hub = await start(sim, "hub", "sclerotia", []);
  const late = await start(sim, "late", "rhizomorph", ["hub"], { defaults: false });
  await flagsOf(hub).set("before", 1);
  await sim.run(5000);
  await late.value.reconfigure({ plugins: { "mycnet.stores": {}, "raft": false } });
  await sim.run(500);
  await flagsOf(hub).set("after", 2);
  await sim.run(500);
  assert.deepEqual([await flagsOf(late).get("before"), await flagsOf(late).get("after")], [1, 2]);
});

scenario("Raft without a store is degraded until other nodes form a group", once, async (sim) => {
  const plugins = { raft: { bootstrap: true }, file: false };
  const { value } = await start(sim, "diskless", "sclerotia", [], { plugins });
  await sim.run(15_000);
  assert.match(value.health().reasons.join(), /has no store.*"file": \{\}/);
  await start(sim, "voter", "sclerotia", ["diskless"], { plugins: { raft: true } });
  await sim.run(15_000);
  assert.deepEqual(value.health().reasons, []);
});

scenario("a fenced call that a server cannot check goes to another", once, async (sim) => {
  const { value: caller } = await start(sim, "a", "sclerotia", [], { plugins: { raft: true } });
  const minimal = { defaults: false, plugins: { services: {} } };
  const small = await start(sim, "small", "rhizomorph", ["a"], minimal);
  small.value.serve(echo, { echo: () => -1 });
  await sim.run(8000);
  const { fence } = await caller.lock("payroll");
  await assert.rejects(caller.client(echo).echo(1, fence), {
    code: "unavailable",
    mayHaveRun: false,
    attempts: 1,
    remedy: /"mycnet.locks"/,
  });
  const usual = await start(sim, "b", "rhizomorph", ["a"], { plugins: { raft: true } });
  usual.value.serve(echo, { echo: (it) => it });
  await sim.run(3000);
  for (let call = 0; call < 20; call++) {
    assert.equal(await caller.client(echo).echo(call, fence), call);
    await sim.run(500);
  }
});

scenario("a queue without a host names the plugin", once, async (sim) => {
  const plugins = { "raft": true, "mycnet.queues": false, "mycnet.workflows": false };
  await start(sim, "a", "sclerotia", [], { plugins: { ...plugins, "mycnet.backups": false } });
  const worker = await start(sim, "w", "rhizomorph", ["a"], { plugins: { raft: true } });
  await sim.run(8000);
  const mail = defineQueue("mail", { version: 1, input: z.int() });
  await assert.rejects(worker.value.queue(mail).add(1), /must run the plugin "mycnet.queues"/);
});
