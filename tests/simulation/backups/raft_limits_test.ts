// A restore and the Raft group's quota and recovery.
import assert from "node:assert/strict";
import { coordinationLimits } from "@mycnet/protocols/coordination";
import { z } from "zod";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { account, Shop } from "./shop.ts";

/** `mycnet coordination recover`. */
async function recover(node): Promise<void> {
  const path = "/api/v1/coordination/state";
  const answer = Promise.withResolvers<Response>();
  await using _asking = node.with(adminRoutes, (it) => {
    if (it.path !== path) return;
    answer.resolve(it.fetch(new Request(`http://node${path}/recover`, { method: "POST" }), {}));
  });
  const response = await answer.promise;
  assert.ok(response.ok, await response.text());
}

async function epochOf(node): Promise<number> {
  await using lock = await node.lock("ledger", { wait: "2m" });
  return lock.epoch;
}

extendedScenario("a recovery on a member that missed a restore raises epochs", {
  ...once,
  maxVirtualMs: 500_000,
  stopNodes: false,
}, async (sim) => {
  const file = await (await Shop.start(sim, "x")).backUp();
  const shop = await Shop.start(sim, "abc");
  await sim.run(30_000);
  const [a, b, c] = shop.cluster.hosts;
  c.crash();
  await sim.run(30_000);
  await shop.restore(file);
  const before = await epochOf(a.value);
  await sim.run(30_000);
  a.crash();
  b.crash();
  await c.start();
  await sim.run(20_000);
  await recover(c.value);
  const after = await epochOf(c.value);
  assert.ok(after > before, `the epoch fell from ${before} to ${after}`);
});

scenario("a store that cannot fit is refused before anything is erased", once, async (sim) => {
  const old = await Shop.start(sim, "x");
  for (let at = 0; at < 7; at++) {
    await old.node.store("big", z.string()).set(`${at}`, "x".repeat(1e5));
  }
  // Any second table will do, such as that of cron jobs.
  await old.node.store("small", z.int()).set("daily", 5);
  const file = await old.backUp();
  // Stands for a store of 180 MB from etcd, and the limit of 256 MB.
  const { stateBytes } = coordinationLimits;
  Object.assign(coordinationLimits, { stateBytes: 1e6 });
  try {
    const shop = await Shop.start(sim, "a");
    await shop.node.session(account, "ada").add(5);
    const error = await shop.restore(file).catch((it) => it);
    assert.equal(error.code, "too_large", error.message);
    assert.equal(await shop.balance("ada"), 5);
  } finally {
    Object.assign(coordinationLimits, { stateBytes });
  }
});
