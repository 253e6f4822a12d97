// Every planned operation asks the same holders: a user's plugin, the outbox and latent stores.
import assert from "node:assert/strict";
import { z } from "zod";
import { capability, definePlugin, holders, maintenance, messenger } from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;

const failing = { ...once, failingHolders: ["files"] };

/** Starts a and b. `setup` is that of a plugin on b. */
async function start(sim, setup = (_scope) => {}) {
  const use = definePlugin({
    name: "files",
    summary: "Holds files.",
    provides: capability("files"),
    needs: {},
    config: z.strictObject({}),
    setup: (scope) => setup(scope) ?? {},
  });
  const plugins = { static: { seeds: ["a:7000"] } };
  const a = await sim.node("a", simulatedNode({ plugins }));
  const b = await sim.node("b", simulatedNode({ plugins: { ...plugins, files: { use } } }));
  await sim.run(1000);
  const operator = b.value.get(maintenance);
  return { a, b, operator, report: () => operator.report("b") };
}

scenario("a plugin's holdings delay a restart and a leave", once, async (sim) => {
  let holdings = [{ name: "2 files" }];
  const handovers = [];
  const holder = { holdings: () => holdings, handOver: (it) => void handovers.push(it) };
  const { b, operator, report } = await start(sim, (it) => it.contribute(holders, holder));
  assert.equal(b.value.health().waitingFor, "to hand over 2 files");

  await operator.leave("b", false);
  await sim.run(200_000);
  assert.equal((await report()).leaveProgress, "handing over 2 files");
  await operator.cancelLeave("b");
  await sim.run(100);
  assert.deepEqual(handovers.map((it) => [it.operation, it.signal.aborted]), [["leave", true]]);

  holdings = [{ name: "2 files", obstacle: "the archive is down" }];
  await operator.leave("b", false);
  await sim.run(30_000);
  assert.match((await report()).leaveRefusal, /the archive is down/);
  assert.ok(handovers[1].signal.aborted);

  await operator.leave("b", false);
  holdings = [];
  await b.value.closed;
});

scenario("a handover that throws refuses a leave, and not a stop", failing, async (sim) => {
  const holder = { holdings: () => [], handOver: () => Promise.reject(new Error("no archive")) };
  const { operator } = await start(sim, (it) => it.contribute(holders, holder));
  await assert.rejects(operator.leave("b", false), { message: /cannot leave: no archive/ });
  await sim.stop("b");
});

scenario("a stop has a deadline, and logs what the node still holds", failing, async (sim) => {
  const holder = { holdings: () => [{ name: "2 files" }], handOver: () => new Promise(() => {}) };
  const { b } = await start(sim, (it) => it.contribute(holders, holder));
  await b.value.stop();
  assert.match(JSON.stringify(sim.logs), /"holdings":"2 files"/);
});

scenario(
  "a leave delivers guaranteed messages, or says who does not take them",
  once,
  async (sim) => {
    const { a, b, operator, report } = await start(sim);
    await sim.stop("a");
    for (let at = 0; at < 60; at++) {
      const options = { reliability: "guaranteed" };
      await b.value.get(messenger).send("a", "custom.note", Uint8Array.of(at), options);
    }
    await operator.leave("b", false);
    await sim.run(35_000);
    assert.match((await report()).leaveRefusal, /"a" does not take its guaranteed messages/);

    await sim.restart("a");
    let handled = 0;
    a.value.get(messenger).handle("custom.note", () => sim.run(2000).then(() => void handled++));
    await sim.until(() => handled > 0, 60_000);
    await operator.leave("b", false);
    await b.value.closed;
    assert.equal(handled, 60);
  },
);

scenario("a node does not leave with latent values that no peer has", once, async (sim) => {
  const { a, b, operator, report } = await start(sim);
  const flags = ({ value }) => value.store("flags", z.int(), { tier: "latent" });
  sim.crash("a");
  await sim.run(5000);
  for (let at = 0; at < 300; at++) await flags(b).set(`${at}`, at);
  await operator.leave("b", false);
  assert.match((await report()).leaveProgress, /no other node is connected/);
  await sim.restart("a");
  await b.value.closed;
  for (let at = 0; at < 300; at++) assert.equal(await flags(a).get(`${at}`), at);
});

scenario(
  "a forced leave() outlasts a slow recipient and a failing plugin",
  failing,
  async (sim) => {
    const holder = {
      holdings: () => [{ name: "a file" }],
      handOver: () => assert.fail("no archive"),
    };
    const { a, b } = await start(sim, (it) => it.contribute(holders, holder));
    let handled = 0;
    a.value.get(messenger).handle("custom.note", () => sim.run(6000).then(() => void handled++));
    for (let at = 0; at < 10; at++) {
      await b.value.get(messenger).send("a", "custom.note", Uint8Array.of(at), {
        reliability: "guaranteed",
      });
    }
    await b.value.cluster.leave("leaving", { force: true });
    assert.equal(handled, 10);
  },
);

scenario("cluster.leave() waits for a handover that lists no holdings", once, async (sim) => {
  let isFlushed = false;
  const flush = () => sim.run(3000).then(() => void (isFlushed = true));
  const holder = { holdings: () => [], handOver: (it) => it.operation === "leave" && flush() };
  const { b } = await start(sim, (it) => it.contribute(holders, holder));
  await b.value.cluster.leave();
  assert.ok(isFlushed);
});
