import assert from "node:assert/strict";
import { messenger } from "../../../core/contracts/messenger.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { SoleIssuer } from "../../../plugins/cluster/identity/renewal/sole_issuer.ts";

const { signal } = new AbortController();
const leave = { operation: "leave", timeoutMs: Infinity, workMs: 0, signal };

/** Runs the test with a and b, of which those in `issuers` can issue. */
function withIssuers(issuers: Set<string>, test) {
  return simulate({ seed: 1, runs: 1 }, async (sim) => {
    await using stack = new AsyncDisposableStack();
    const sole = {};
    for (const name of "ab") {
      const start = simulatedNode({ plugins: { static: { seeds: ["a:7000"] } } });
      const { value: node, host } = await sim.node(name, start);
      const issuer = { canIssue: () => issuers.has(name), hasRoot: () => false };
      const needs = { messenger: node.get(messenger), peers: node.get(peers) };
      sole[name] = stack.use(new SoleIssuer({ host, issuer, signal, ...needs }));
    }
    await sim.run(35_000);
    await test(sim, sole);
  });
}

Deno.test("the only issuer is degraded and may not leave, until there is another", async () => {
  const issuers = new Set("a");
  await withIssuers(issuers, async (sim, { a, b }) => {
    assert.match(a.health().reason, /only node that can issue/);
    assert.match(a.holdings("permanent")[0].blocker, /mycnet certs request/);
    assert.deepEqual([a.holdings("short"), b.holdings("permanent")], [[], []]);
    issuers.add("b");
    await sim.until(() => a.health().status === "healthy", 11_000);
    assert.deepEqual(a.holdings("permanent"), []);
  });
});

Deno.test("an issuer that is leaving does not count for the next one", async () => {
  await withIssuers(new Set("ab"), async (sim, { a, b }) => {
    await a.handOver(leave);
    const cancelled = new AbortController();
    const second = b.handOver({ ...leave, signal: cancelled.signal });
    await sim.run(1000);
    assert.match(b.holdings("permanent")[0].obstacle, /only node/);
    cancelled.abort();
    await assert.rejects(second);
  });
});
