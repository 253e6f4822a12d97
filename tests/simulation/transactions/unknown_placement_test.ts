/** Transactions that call a session type before the node knows where it is hosted. */
import assert from "node:assert/strict";
import type { CallOptions, Node, TransactionOptions } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { account, accountHandlers, once } from "./accounts.ts";
import { startCluster } from "./ledger.ts";

function deposit(node: Node, options: TransactionOptions, callOptions?: CallOptions) {
  return node.transaction((tx) => tx.session(account, "x").add(1, callOptions), options);
}

scenario("a transaction waits for a type's first host within its timeout", once, async (sim) => {
  const [, caller, ...hosts] = await startCluster(sim, () => {});
  const [balance] = await Promise.all([
    deposit(caller.value, { timeout: "60s" }),
    sim.run(20_000).then(() => {
      for (const { value } of hosts) value.host(account, accountHandlers(value));
    }),
  ]);
  assert.equal(balance, 1);
});

scenario("a transaction names the type that nobody hosts at its timeout", once, async (sim) => {
  const [{ value: node }] = await startCluster(sim, () => {});
  const secondsUntilFailure = async (options: TransactionOptions, callOptions?: CallOptions) => {
    const since = sim.now;
    await assert.rejects(deposit(node, options, callOptions), {
      code: "unavailable",
      message: /no node is known to host account/,
    });
    return Math.round((sim.now - since) / 1000);
  };
  assert.equal(await secondsUntilFailure({ timeout: "2s" }), 2);
  assert.equal(await secondsUntilFailure({ timeout: "30s" }), 30);
  assert.equal(await secondsUntilFailure({ timeout: "30s" }, { timeout: "1s" }), 5);
  assert.equal(await secondsUntilFailure({ timeout: "30s" }, { timeout: "8s" }), 8);
  assert.equal(await secondsUntilFailure({ timeout: "30s" }, { timeout: "60s" }), 30);
});

scenario("a call's signal ends its wait for a type's first host", once, async (sim) => {
  const [{ value: node }] = await startCluster(sim, () => {});
  const abort = new AbortController();
  const since = sim.now;
  await Promise.all([
    assert.rejects(deposit(node, { timeout: "60s" }, { signal: abort.signal }), {
      code: "aborted",
    }),
    sim.run(1000).then(() => abort.abort()),
  ]);
  assert.ok(sim.now - since < 2000);
});
