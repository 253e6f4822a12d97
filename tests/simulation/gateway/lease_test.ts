// Endless streams of a gateway that is mounted without `gateway.serve`.
import assert from "node:assert/strict";
import { z } from "zod";
import { topic } from "../../../client/mod.ts";
import { defineTopic } from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { once } from "../workflows/fixture.ts";
import { base, gatewayFor } from "./page_network.ts";

const news = defineTopic("news.{room}", z.int());

/** Starts gateways behind a balancer that takes them in turn, and a page that follows a topic. */
async function start(sim, names = ["a"], change = (it) => it) {
  const site = { isSignedIn: true, role: "editor", requests: [], change };
  const nodes = [];
  for (const name of names) {
    const plugins = { static: { seeds: ["a:7000"] }, "public-gateway": gatewayFor(["news"]) };
    const { value: node } = await sim.node(name, simulatedNode({ plugins }));
    node.get(publicGateway).use(({ headers }) => ({
      name: headers.get("x-user") ?? "ada",
      claims: { role: site.role },
    }));
    nodes.push(node);
  }
  await nodes[0].serveTopic(news, { authorize: () => true }).whenReady();
  await sim.run(5000);
  const send = async (url, init) => {
    if (!site.isSignedIn) return new Response(null, { status: 403 });
    const gateway = nodes[site.requests.length % nodes.length].get(publicGateway);
    const request = new Request(url, init);
    site.requests.push(request);
    return await gateway.fetch(site.change(request));
  };
  const page = { values: 0, gaps: 0, breaks: [] };
  const items = topic<typeof news>(`${base}/news`, { fetch: send }).subscribe({ room: "lobby" }, {
    onGap: () => void page.gaps++,
    onStatus: (_, error) => error && page.breaks.push(error.code),
  });
  (async () => {
    for await (const _ of items) page.values++;
  })().catch(() => {});
  await sim.run(1000);
  const publish = async (seconds: number) => {
    for (let sent = 0; sent < 4 * seconds; sent++) {
      await nodes[0].publish(news, { room: "lobby" }, sent);
      await sim.run(250);
    }
  };
  return { site, page, publish };
}

for (const names of [["a"], ["a", "b", "c"]]) {
  scenario(`a topic has no gap until sign-out (gateways: ${names})`, once, async (sim) => {
    const { site, page, publish } = await start(sim, names);
    await publish(120);
    assert.deepEqual(page, { values: 480, gaps: 0, breaks: [] });
    site.isSignedIn = false;
    await sim.run(30_000);
    await publish(5);
    assert.deepEqual([page.values, page.breaks[0]], [480, "closed"]);
  });
}

const otherRequests = {
  "user": (it) => (it.headers.set("x-user", "eve"), it),
  "input": (it) => new Request(it, { body: '{"room":"hall"}' }),
  "query": (it) => new Request(`${it.url}?room=hall`, it),
};

for (const [part, change] of Object.entries(otherRequests)) {
  scenario(`a request with another ${part} renews no stream`, once, async (sim) => {
    const { site, page } = await start(sim);
    site.change = change;
    await sim.run(30_000);
    assert.deepEqual(page.breaks, ["closed"]);
  });
}

scenario("the stream of a client that takes no lease ends at a recheck", once, async (sim) => {
  const { site, page } = await start(
    sim,
    ["a"],
    (it) => (it.headers.set("mycnet-resume", "1"), it),
  );
  await sim.run(30_000);
  assert.equal(page.breaks[0], "closed");
  assert.ok(site.requests.every((it) => !it.headers.has("mycnet-lease")));
});

scenario("a stream reopens when its client's claims change", once, async (sim) => {
  const { site, page } = await start(sim);
  site.role = "reader";
  await sim.run(120_000);
  assert.deepEqual([page.gaps, page.breaks], [1, ["closed"]]);
});
