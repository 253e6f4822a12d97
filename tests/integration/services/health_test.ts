/**
 * What a client makes of a server that is slow or stands still: processes of their own over mutual
 * TLS, and between the client and one server a line that this test makes slow.
 */
import assert from "node:assert/strict";
import type { NetworkHealth } from "../../../plugins/operations/admin/summaries.ts";
import type { RouteExplanation } from "../../../core/contracts/services.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { SlowLine } from "../../harness/throttling_proxy.ts";
import { ask, pluginPath, TestCluster } from "../../harness/cluster.ts";
import type { Tally } from "../../harness/plugins/load.ts";
import { Reports } from "../../harness/plugins/reports.ts";

const servers = ["a", "b", "c"];
const tallies = new Reports<Tally>("tally");

clusterTest(
  "a server behind a line that gets slow, or that stands still, is named with the reason and spared, and no call fails",
  async () => {
    await using cluster = await TestCluster.create([
      ...servers.map((id) => ({ id, type: "sclerotia" as const })),
      { id: "client", type: "hyphae" },
    ]);
    for (const id of servers) await cluster.declare(id, servers);
    await using stack = new AsyncDisposableStack();
    // All are equally far: the only one behind a line would rightly be spared from the start.
    const usualMs = 10;
    const lines = await Promise.all(servers.map((id) => SlowLine.to(cluster.address(id))));
    for (const line of lines) stack.use(line).delayMs = usualMs;
    const line = lines[1];
    const seeds = servers.map((id, at) => ({ id, address: lines[at].address }));
    await cluster.declare("client", [], {
      node: { bindAddress: false },
      plugins: {
        greeter: false,
        load: { use: pluginPath("load") },
        static: { seeds },
        peers: { healthCheck: { maxLatency: 250 } },
      }, // A busy machine is slow, too.
    });
    const nodes = await Promise.all(servers.map((id) => cluster.start(id)));
    for (const node of nodes) stack.use(node);
    const client = stack.use(await cluster.start("client"));
    /** Waits for a run of over 20 calls of which b has more than `share`, or none if that is 0. */
    const usesB = (since: number, share: number) => {
      let [all, its] = [0, 0];
      return tallies.next(client, `b with ${share} of the calls`, since, ({ answers }) => {
        for (const [id, count] of Object.entries(answers)) {
          all += count;
          if (id.startsWith("b@")) its += count;
        }
        if (all <= 20) return undefined;
        if (share === 0 ? its === 0 : its > share * all) return true;
        [all, its] = [0, 0];
      });
    };
    /** Waits until b is said to be so, later than `since`; why. */
    const told = (health: string, since: number) =>
      client.child.log(`${health} b`, (line) => {
        const isNews = Date.parse(String(line["@timestamp"])) >= since;
        const isIt = line.message === `Node is ${health}.` && line.node === "b";
        return isNews && isIt ? String(line.reason) : undefined;
      });
    await usesB(0, 0.15);

    let since = Date.now();
    line.delayMs = 210;
    assert.match(await told("degraded", since), /the latency is \d+ ms/);
    const { reasons }: NetworkHealth = await (await ask(client, "/api/v1/network/health")).json();
    assert.match(reasons.join(), /b: degraded, the latency is/);
    const route: RouteExplanation = await (await ask(client, "/api/v1/services/greeter/route"))
      .json();
    const b = route.nodes.find(({ node }) => node === "b")!;
    assert.match(`${b.health}: ${b.why}`, /^degraded: the latency is/);
    await usesB(Date.now(), 0);

    since = Date.now();
    line.delayMs = usualMs;
    await told("healthy", since);
    await usesB(Date.now(), 0.15);

    const frozen = nodes[1].child;
    since = Date.now();
    await frozen.freeze();
    assert.equal(await told("unhealthy", since), "it is not responding");
    await usesB(Date.now(), 0);
    frozen.thaw();
    await usesB(Date.now(), 0.15);
    assert.deepEqual(tallies.all(client).flatMap(({ failures }) => failures), []);
  },
);
