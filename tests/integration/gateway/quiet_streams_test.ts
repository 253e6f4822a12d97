/** Open streams leave room for calls at the gateway, on the link and at the server. */
import { client } from "@mycnet/client";
import assert from "node:assert/strict";
import { once } from "node:events";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineService } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { waitFor } from "../../harness/wait.ts";

const news = defineService("news", {
  version: 1,
  methods: {
    ping: { input: z.void(), output: z.string() },
    follow: { input: z.string(), stream: z.string(), endless: true },
  },
});

async function start(limits: object, plugins: object = {}) {
  const config = { bindAddress: "127.0.0.1:0", services: ["news"], ...limits };
  const cluster = await createTestCluster(2, {
    node: (at) => ({ plugins: { raft: false, "public-gateway": at === 0 && config, ...plugins } }),
  });
  const [front, back] = cluster.nodes;
  back.serve(news, {
    ping: () => "pong",
    async *follow(_, { signal }) {
      const ended = once(signal, "abort");
      yield "open";
      await ended;
    },
  }, { authorize: () => true });
  await front.client(news).ping();
  const gateway = front.get(publicGateway);
  const users = gateway.use(({ headers }) => ({ name: headers.get("authorization")! }));
  const as = (token: string) =>
    client<typeof news>(`${gateway.address}/services/news`, {
      token,
      webSocket: true,
      attempts: 1,
    });
  const open: AsyncIterator<string>[] = [];
  return {
    open,
    users,
    ping: () => as("ada").ping(),
    async follow(user: string, input = "") {
      const items = as(user).follow(input)[Symbol.asyncIterator]();
      await items.next();
      return open.push(items);
    },
    async [Symbol.asyncDispose]() {
      for (const items of open) await items.return!();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

Deno.test("600 streams take no call's slot, and each ends when its client loses access", async () => {
  await using it = await start({ maxCalls: 200 }, { services: { maxConcurrentCalls: 2 } });
  for (let user = 0; user < 12; user++) {
    await Promise.all(Array.from({ length: 50 }, () => it.follow(`user-${user}`)));
  }
  assert.equal(await it.ping(), "pong");
  it.users[Symbol.dispose]();
  for (const items of it.open) await assert.rejects(items.next(), { code: "unauthenticated" });
});

const limitsOfFour: Record<string, [object, object?]> = {
  "the gateway": [{ maxStreams: 8 }],
  "one client": [{ maxCalls: 8 }],
  "the server": [{}, { services: { maxEndlessStreams: 4 } }],
};
for (const [name, limits] of Object.entries(limitsOfFour)) {
  Deno.test(`calls go on at the stream limit of ${name}, and a closed stream makes room`, async () => {
    await using it = await start(...limits);
    for (let count = 0; count < 4; count++) await it.follow("ada");
    await assert.rejects(it.follow("ada"), { code: "overloaded", mayHaveRun: false });
    assert.equal(await it.ping(), "pong");
    await it.open[0].return!();
    await waitFor("room for a stream", () => it.follow("ada"));
  });
}

Deno.test("a stream with a large input counts as a call", async () => {
  await using it = await start({ maxCalls: 2 });
  await it.follow("ada", "x".repeat(20_000));
  await assert.rejects(it.ping(), { code: "overloaded" });
});
