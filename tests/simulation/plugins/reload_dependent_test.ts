// Work that needs a user's plugin never starts while that plugin is gone.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineService, defineTable, MycnetError } from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";
import { scenario } from "../harness.ts";
import {
  database,
  once,
  outcomeOf,
  type Setup,
  sleep,
  slowSetup,
  startCaller,
  startServer,
  underLoad,
} from "./reload_fixture.ts";

const methods = { price: { input: z.int(), output: z.void() } };
const shop = defineService("shop", { version: 1, methods });
const stock = defineService("stock", { version: 1, methods });
const notes = defineTable("note", { state: z.object({ text: z.string() }) });
const videos = defineQueue("videos", { version: 1, input: z.int() });

for (const order of ["before", "after"]) {
  scenario(`a plugin that serves ${order} it connects fails no call`, once, async (sim) => {
    const setup: Setup = async ({ needs, own, host }) => {
      if (order === "after") await host.sleep(300);
      own(needs.services.serve(shop, { price: () => needs.services.client(stock).price(1) }));
      if (order === "before") await host.sleep(300);
    };
    const { reload } = await startServer(sim, setup, (node) => {
      node.serve(stock, { price: () => sleep(50).then(() => void node.get(database)) });
    });
    const client = (await startCaller(sim)).client(shop);
    assert.deepEqual(await underLoad(sim, reload, () => client.price(1)), ["ok"]);
  });
}

scenario("no call or table operation skips a restarting plugin's middleware", once, async (sim) => {
  let isLocked = false;
  const setup: Setup = async ({ needs, own, host }) => {
    await host.sleep(300);
    own(needs.services.use((_call, next) => {
      if (isLocked) throw new MycnetError("permission_denied", "locked");
      return next();
    }));
  };
  const { reload } = await startServer(sim, setup, (node) => {
    node.serve(shop, { price() {} });
    node.host(notes);
  });
  const caller = await startCaller(sim, 15_000);
  await sim.track("insert", caller.table(notes).insert("key", { text: "secret" }));
  isLocked = true;
  const reloaded = reload();
  await sim.run(10);
  const work = [
    caller.client(shop).price(1, { timeout: 200 }),
    caller.client(shop).price(1),
    caller.table(notes).get("key"),
  ];
  const outcomes = await sim.track("work", Promise.all(work.map(outcomeOf)));
  assert.ok(!outcomes.includes("ok"), outcomes.join());
  await sim.track("reload", reloaded);
});

scenario("the setup of a plugin with middleware can use tables and services", once, async (sim) => {
  const setup: Setup = async ({ needs, own, config }) => {
    if (config.revision > 0) {
      await needs.sessions.table(notes).insert("key", { text: "ready" });
      await needs.services.client(shop).price(1);
    }
    own(needs.services.use((_call, next) => next()));
  };
  const { reload } = await startServer(sim, setup, (node) => {
    node.serve(shop, { price() {} });
    node.host(notes);
  });
  await sim.run(15_000);
  const sinceMs = sim.now;
  await sim.track("reload", reload());
  assert.ok(sim.now - sinceMs < 1000);
});

scenario(
  "a finishing handler's request to a handler that uses the plugin passes",
  once,
  async (sim) => {
    const { reload } = await startServer(sim, slowSetup(300), (node) => {
      node.handle("custom.ask", () => void node.get(database));
      node.serve(shop, {
        async price() {
          await sleep(50);
          await node.request("a", "custom.ask", new Uint8Array(1));
          node.get(database);
        },
      });
    });
    const client = (await startCaller(sim)).client(shop);
    assert.deepEqual(await underLoad(sim, reload, () => client.price(1)), ["ok"]);
  },
);

scenario("a job that comes before a plugin stops runs in its next instance", once, async (sim) => {
  const revisions: number[] = [];
  const setup: Setup = ({ needs, own, config }) =>
    own(needs.queues.work(videos, () => void revisions.push(config.revision)));
  const { node, reload } = await startServer(sim, setup, (node) => {
    node.serve(shop, { price: () => sleep(2000) });
  });
  await sim.run(15_000);
  void node.client(shop).price(1);
  await sim.run(50);
  const reloaded = reload();
  await sim.run(100);
  await sim.track("add", node.queue(videos).add(1));
  await sim.track("reload", reloaded);
  await sim.run(2000);
  assert.deepEqual(revisions, [1]);
});

scenario("a new instance's worker starts no job before its setup ends", once, async (sim) => {
  let isConnected = false;
  const starts: boolean[] = [];
  const setup: Setup = async ({ needs, own, host }) => {
    isConnected = false;
    own(needs.queues.work(videos, () => void starts.push(isConnected)));
    await host.sleep(300);
    isConnected = true;
  };
  const { node, reload } = await startServer(sim, setup, () => {});
  await sim.run(15_000);
  const reloaded = reload();
  await sim.run(50);
  await sim.track("add", node.queue(videos).add(1));
  await sim.track("reload", reloaded);
  await sim.run(2000);
  assert.deepEqual(starts, [true]);
});

for (const owner of ["program", "plugin"]) {
  scenario(`a gateway's requests wait for the ${owner}'s authenticator`, once, async (sim) => {
    const client = { name: "ann", services: ["shop"] };
    const setup: Setup = async ({ needs, own, host }) => {
      await host.sleep(300);
      if (owner === "plugin") own(needs.gateway!.use(() => client));
    };
    const gateway = { listen: false, services: ["shop"], requireAuthorize: false };
    const { node, reload } = await startServer(sim, setup, (node) => {
      node.serve(shop, { price() {} });
      if (owner === "plugin") return;
      node.with(publicGateway, (it) => it.use(() => node.get(database) && client));
    }, { plugins: { "public-gateway": gateway } });
    await sim.run(3000);
    const headers = {
      host: "localhost",
      authorization: "Bearer x",
      "content-type": "application/json",
    };
    const submit = async (): Promise<void> => {
      const url = "http://localhost/api/services/shop/price";
      const request = new Request(url, { method: "POST", body: "1", headers });
      const response = await node.get(publicGateway).fetch(request);
      if (!response.ok) throw new Error(`status ${response.status}`);
    };
    assert.deepEqual(await underLoad(sim, reload, submit), ["ok"]);
  });
}

scenario("the setups of two full nodes with middleware can call each other", once, async (sim) => {
  const start = (id: string, served: typeof shop, called: typeof shop) => {
    const setup: Setup = async ({ needs, own, config, host }) => {
      await host.sleep(50);
      if (config.revision > 0) await needs.services.client(called).price(1);
      own(needs.services.use((_call, next) => next()));
    };
    return startServer(sim, setup, (node) => node.serve(served, { price() {} }), { id });
  };
  const servers = [await start("a", shop, stock), await start("b", stock, shop)];
  await sim.run(3000);
  const sinceMs = sim.now;
  await sim.track("reloads", Promise.all(servers.map((it) => it.reload())));
  assert.ok(sim.now - sinceMs < 1000);
});

scenario("a call that is authorized late does not skip the middleware", once, async (sim) => {
  let runs = 0;
  const setup: Setup = async ({ needs, own, host }) => {
    await host.sleep(2000);
    own(needs.services.use(({ side }, next) => {
      if (side === "server") throw new MycnetError("permission_denied", "locked");
      return next();
    }));
  };
  const gateway = { listen: false, services: ["shop"], anonymous: ["shop"] };
  const { node, reload } = await startServer(sim, setup, (node) => {
    node.serve(shop, { price: () => void runs++ }, {
      authorize: () => sleep(1500).then(() => true),
    });
  }, { plugins: { "public-gateway": gateway } });
  await sim.run(3000);
  const submit = () => {
    const headers = { host: "localhost", "content-type": "application/json" };
    const url = "http://localhost/api/services/shop/price";
    const request = new Request(url, { method: "POST", body: "1", headers });
    return Promise.resolve(node.get(publicGateway).fetch(request));
  };
  await underLoad(sim, reload, submit, 300);
  assert.equal(runs, 0);
});
