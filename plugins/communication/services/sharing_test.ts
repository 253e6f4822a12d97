import { AffinityTable } from "@mycnet/protocols/balancing";
import assert from "node:assert/strict";
import type { Balancer } from "../../../core/contracts/services.ts";
import { perSubjectState } from "../../shared/calls/balancing.ts";
import { RouteRules } from "./routing/route_rules.ts";
import {
  cluster,
  failureOf,
  FakeNetwork,
  type FakeNode,
  server,
  work,
} from "../../../tests/doubles/services.ts";
import { CallError } from "../../../service.ts";

/** A caller whose calls go by the rules of `adaptive`, linked to so many servers. */
function adaptiveCluster(servers: number, settings: Record<string, unknown> = {}) {
  const network = new FakeNetwork();
  const caller = network.add("c", { settings: { balancer: "adaptive", ...settings } });
  const nodes = Array.from({ length: servers }, (_, at) => network.add(`s${at + 1}`));
  for (const { id } of nodes) network.link("c", id);
  return { network, caller, nodes, client: caller.layer.client(work) };
}

const counts = (servers: readonly { readonly ran: readonly string[] }[]) =>
  servers.map(({ ran }) => ran.length);

Deno.test("all of forty servers get calls, those of one client and those of many", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const ids = Array.from({ length: 40 }, (_, at) => `s${at + 10}`);
  const servers = ids.map((id) => server(network.add(id)));
  const clients = Array.from({ length: 3 }, (_, at) => {
    const settings = { balancer: "adaptive", subset: at === 0 ? 48 : 12 };
    return network.add(`c${at}`, { settings });
  });
  for (const { id } of clients) for (const server of ids) network.link(server, id);
  await network.settle();
  const call = async ({ layer }: FakeNode, times: number) => {
    const { safe } = layer.client(work);
    for (let i = 0; i < times; i++) await safe("x");
  };
  await call(clients[0], 400);
  assert.ok(Math.min(...counts(servers)) > 0, `${counts(servers)}`);
  for (const { ran } of servers) ran.length = 0;
  await call(clients[1], 200);
  assert.equal(counts(servers).filter((it) => it > 0).length, 12, "a client's subset");
  await call(clients[2], 200);
  assert.ok(counts(servers).filter((it) => it > 0).length > 15, "another client has another one");
});

Deno.test("a client dials its subset and nobody else, and replaces a server that is gone", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("c", { settings: { subset: 12 } });
  const hub = network.add("hub");
  server(hub);
  const ids = Array.from({ length: 30 }, (_, at) => `s${at + 10}`);
  for (const id of ["c", ...ids]) {
    if (id !== "c") server(network.add(id));
    network.link("hub", id);
  }
  await network.settle();
  const { safe } = caller.layer.client(work);
  const goOn = async () => {
    for (let i = 0; i < 30; i++) {
      await safe("x");
      await network.clock.advance(100);
    }
  };
  const linked = () => caller.peers.links().map(({ peer }) => peer.id).filter((it) => it !== "hub");
  await goOn();
  const before = linked();
  assert.ok(before.length === 11 || before.length === 12, `${before}`);
  caller.peers.unreachable.add(before[0]);
  caller.peers.link(before[0])!.cut();
  await goOn();
  const after = linked();
  assert.equal(after.length, before.length);
  assert.deepEqual(before.filter((it) => !after.includes(it)), [before[0]]);
});

Deno.test("a server that fails at once gets next to no calls, and its part again once it is mended", async () => {
  const { network, nodes, client } = adaptiveCluster(4);
  await using _ = network;
  let broken = true;
  const servers = nodes.map((node, at) =>
    server(node, (it) => {
      if (at === 0 && broken) throw new Error("broken");
      return it;
    })
  );
  await network.settle();
  const call = async (times: number) => {
    for (let i = 0; i < times; i++) {
      await client.once("x").catch(() => {});
      await network.clock.advance(10);
    }
  };
  await call(1000);
  assert.ok(servers[0].ran.length < 20, `${counts(servers)}`);
  broken = false;
  await call(1000);
  for (const { ran } of servers) ran.length = 0;
  await call(1000);
  assert.ok(servers[0].ran.length > 100, `${counts(servers)}`);
});

Deno.test("a degraded server gets half its share, whoever chooses, and all of it when all are degraded", async () => {
  for (const balancer of ["adaptive", "round_robin"]) {
    const { network, caller, nodes, client } = adaptiveCluster(4, { balancer });
    await using _ = network;
    const servers = nodes.map((node) => server(node));
    await network.settle();
    const share = async () => {
      await network.clock.advance(100);
      for (const { ran } of servers) ran.length = 0;
      for (let i = 0; i < 700; i++) await client.safe("x");
      return counts(servers);
    };
    caller.peers.ill.s1 = { health: "degraded" };
    const [ill, ...well] = await share();
    assert.ok(Math.abs(ill - 100) < 30, `${balancer}: ${ill}`);
    for (const count of well) assert.ok(Math.abs(count - 200) < 45, `${balancer}: ${well}`);
    for (const { id } of nodes) caller.peers.ill[id] = { health: "degraded" };
    for (const count of await share()) assert.ok(Math.abs(count - 175) < 45, `${count}`);
  }
});

Deno.test("a slow server gets few calls, however idle it is", async () => {
  const { network, nodes, client } = adaptiveCluster(3);
  await using _ = network;
  const servers = nodes.map((node, at) =>
    server(node, async (it) => {
      await network.clock.sleep(at === 0 ? 100 : 10);
      return it;
    })
  );
  await network.settle();
  for (let i = 0; i < 300; i++) {
    const answer = client.safe("x");
    await network.clock.advance(110);
    await answer;
  }
  assert.ok(servers[0].ran.length < 30, `${counts(servers)}`);
});

Deno.test("calls stay in their datacenter until its servers are busy", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("c", { settings: { balancer: "adaptive" }, datacenter: "ams" });
  let busy = 0.5;
  const servers = ["ams", "ams", "lon"].map((datacenter, at) => {
    const node = network.add(`s${at}`, { datacenter, busy: () => at === 2 ? 0 : busy });
    network.link("c", node.id);
    return server(node);
  });
  await network.settle();
  const { safe } = caller.layer.client(work);
  const share = async () => {
    for (const { ran } of servers) ran.length = 0;
    for (let i = 0; i < 200; i++) {
      await safe("x");
      await network.clock.advance(20);
    }
    return counts(servers);
  };
  const [one, two, three] = await share();
  assert.ok(one > 0 && two > 0 && three === 0, "half a processor is no reason to go far");
  assert.equal(caller.layer.explain("work").nodes[2].standing, "spared");
  busy = 1;
  assert.ok((await share())[2] > 0, "the others are full");
});

Deno.test("all clients have the calls of one affinity on one server, linked to it or not", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const ids = ["s1", "s2", "s3", "s4"];
  const servers = ids.map((id) => server(network.add(id)));
  const clients = ["c1", "c2"].map((id, at) => {
    const node = network.add(id);
    for (const server of ids.slice(2 * at)) network.link(id, server);
    return node;
  });
  for (const id of ids) if (id !== "s1") network.link("s1", id);
  await network.settle();
  for (const { layer } of clients) {
    const tables = perSubjectState(4, () => new AffinityTable());
    const balance: Balancer = {
      id: "affine",
      among: () => "all",
      select: (nodes, { subject, affinity }) => tables(subject).select(nodes, affinity!),
    };
    const { safe } = layer.client(work, { balance });
    for (let cart = 0; cart < 40; cart++) await safe(`cart ${cart}`, { affinity: `cart ${cart}` });
  }
  for (const { ran } of servers) {
    assert.ok(ran.length > 0);
    for (const cart of ran) assert.equal(ran.filter((it) => it === cart).length, 2, cart);
  }
});

Deno.test("weights and balancers of a service can be changed while calls are made", async () => {
  const { network, caller, nodes, client } = adaptiveCluster(3, { weights: { s3: 0 } });
  await using _ = network;
  const servers = nodes.map((node) => server(node));
  await network.settle();
  const share = async () => {
    for (const { ran } of servers) ran.length = 0;
    for (let i = 0; i < 300; i++) await client.safe("x");
    return counts(servers);
  };
  const [one, two, three] = await share();
  assert.ok(one > 100 && two > 100 && three === 0, "s3 has no weight");
  caller.layer.setRoute("work", { balancer: "round_robin", weights: { s3: 1 } });
  assert.deepEqual(await share(), [100, 100, 100]);
  caller.layer.setRoute("work", { weights: { s1: 0, s2: 0, s3: 1 } });
  assert.deepEqual(await share(), [0, 0, 300]);
  caller.layer.setRoute("work", {});
  assert.equal((await share())[2], 0);
  assert.throws(() => caller.layer.setRoute("work", { balancer: "best" }), {
    code: "not_found",
    message: /"best".*available: round_robin/,
  });
});

Deno.test("what was said of one service holds before what was said of all, and both before the file", () => {
  const settings = {
    balancer: "a",
    weights: { n1: 1, n2: 1, n3: 1 },
    routes: { one: { balancer: "b", weights: { n2: 2 } } },
    subset: 48,
    breaker: { failureThreshold: 5, successThreshold: 2, timeoutMs: 1, maxOpenShare: 0.5 },
  };
  const rules = new RouteRules(() => settings, new Map());
  assert.deepEqual([rules.balancer("one"), rules.balancer("constructor")], ["b", "a"]);
  rules.set(undefined, { balancer: "c", weights: { n3: 3 } });
  assert.deepEqual([rules.balancer("one"), rules.balancer("two")], ["b", "c"]);
  const { revision } = rules;
  rules.set("one", { balancer: "d" });
  assert.ok(rules.revision > revision);
  assert.deepEqual([rules.balancer("one"), rules.balancer("two")], ["d", "c"]);
  assert.deepEqual(rules.weights("one"), { n1: 1, n2: 2, n3: 3 });
  for (let at = 0; at < 998; at++) rules.set(`s${at}`, { balancer: "a" });
  assert.throws(() => rules.set("more", { balancer: "a" }), { code: "overloaded" });
});

Deno.test("an explanation says who was a candidate, what each costs, and why the others were not", async () => {
  const { network, caller, nodes } = adaptiveCluster(4, { weights: { s4: 0 } });
  await using _ = network;
  for (const node of nodes) server(node);
  await network.settle();
  caller.peers.link("s2")!.health = "degraded";
  caller.peers.link("s3")!.cut();
  caller.peers.unreachable.add("s3");
  const { service, balancer, chosen, nodes: shown } = caller.layer.explain("work");
  assert.deepEqual([service, balancer, chosen], ["work", "adaptive", "s1"]);
  assert.deepEqual(
    shown.map(({ node, standing }) => `${node} ${standing}`),
    ["s1 candidate", "s2 held back", "s3 avoided", "s4 avoided"],
  );
  assert.equal(shown[0].cost, 0, "nothing is known of it yet");
});

Deno.test("a stream may be what tries a server that failed, and keeps others from it no longer than to its first item", async () => {
  const { network, caller, nodes, client } = cluster(2);
  await using _ = network;
  let fails = true;
  const [first] = nodes.map((node) =>
    server(node, (it) => {
      if (fails) throw new CallError("unavailable", "not now");
      return it;
    })
  );
  await network.settle();
  for (let i = 0; i < 5; i++) await failureOf(client.safe("x", { node: "s1", attempts: 1 }));
  const standing = () =>
    caller.layer.explain("work").nodes.find(({ node }) => node === "s1")!.standing;
  assert.equal(standing(), "failing");
  fails = false;
  await network.clock.advance(10_000);
  const items = client.items(1e6, { node: "s1" })[Symbol.asyncIterator]();
  assert.equal((await items.next()).value, 1);
  first.ran.length = 0;
  for (let i = 0; i < 30; i++) await client.safe("x");
  assert.ok(first.ran.length > 5, `${first.ran.length} of 30`);
  await items.return!();
});

Deno.test("servers that are gone do not count among those of which half may be left alone", async () => {
  const { network, caller, nodes, client } = cluster(4);
  await using _ = network;
  for (const node of nodes) {
    server(node, () => {
      throw new CallError("unavailable", "not now");
    });
  }
  await network.settle();
  await failureOf(client.safe("x", { attempts: 1 }));
  for (const id of ["s3", "s4"]) await network.crash(id);
  for (let i = 0; i < 20; i++) {
    await failureOf(client.safe("x", { node: i % 2 === 0 ? "s1" : "s2", attempts: 1 }));
  }
  const standings = caller.layer.explain("work").nodes.map(({ node, standing }) =>
    `${node} ${standing}`
  );
  assert.equal(standings.filter((it) => it.endsWith("failing")).length, 1, standings.join(", "));
});

Deno.test("a server that once said it is busy is asked again, and has its part if it is no more", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("c", { settings: { balancer: "adaptive" } });
  let busy = 1;
  const servers = [0, 1, 2].map((at) => {
    const node = network.add(`s${at}`, { busy: () => at === 0 ? busy : 0 });
    network.link("c", node.id);
    return server(node);
  });
  await network.settle();
  const { safe } = caller.layer.client(work);
  /** Of 150 calls in 15 s. */
  const itsPart = async () => {
    servers[0].ran.length = 0;
    for (let i = 0; i < 150; i++) {
      await safe("x");
      await network.clock.advance(100);
    }
    return servers[0].ran.length;
  };
  await itsPart();
  assert.ok(await itsPart() < 5);
  busy = 0;
  await itsPart();
  const part = await itsPart();
  assert.ok(part > 30, `${part}`);
});
