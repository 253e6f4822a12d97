/** HTTP callers get what a node's own client gets. */
import { client } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineService, serviceError } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";

const users = defineService("users", {
  version: 1,
  methods: {
    echo: { input: z.unknown(), output: z.unknown() },
    add: { input: z.string().nullish(), upload: z.int(), output: z.string() },
    who: { input: z.void(), output: z.string() },
    fail: { input: z.enum(["notFound", "locked"]), output: z.void() },
    gaps: { input: z.void(), stream: z.array(z.undefined()) },
  },
  errors: { notFound: z.null(), locked: z.null() },
  httpStatuses: { notFound: 404 },
});

async function open(options: object = {}) {
  const config = {
    bindAddress: "127.0.0.1:0",
    services: ["users"],
    anonymous: ["users"],
    proxies: 1,
  };
  const cluster = await createTestCluster(3, {
    node: () => ({ plugins: { "public-gateway": config } }),
  });
  cluster.nodes[1].serve(users, {
    echo: (it) => it,
    add: async (group, { upload }) => `${group} ${await Array.fromAsync(upload)}`,
    who: (_, { metadata }) => metadata.client,
    fail(name) {
      throw serviceError(users, name, null);
    },
    gaps: () => [[undefined]],
  }, options);
  const urls = cluster.nodes.slice(0, 2).map((it) =>
    `${it.get(publicGateway).address}/services/users`
  );
  return Object.assign(cluster, { urls, url: urls[0] });
}

Deno.test("undefined arrives as such, in an encoding that only clients who ask get", async () => {
  await using it = await open();
  const { echo, add, gaps } = client<typeof users>(it.url);
  const value = [undefined, null, new Map([[1, undefined]]), { $undefined: true }];
  assert.deepEqual(await echo(value), value);
  assert.deepEqual(await echo(value, { idempotencyKey: crypto.randomUUID() }), value);
  assert.deepEqual(await Array.fromAsync(gaps()), [[undefined]]);
  assert.deepEqual([await add(null, [1]), await add(undefined, [1])], ["null 1", "undefined 1"]);
  const plain = async (method: string, body?: string) => {
    const headers = { "content-type": "application/json" };
    return await (await fetch(`${it.url}/${method}`, { method: "POST", headers, body })).text();
  };
  assert.match(await plain("gaps"), /data: \[null\]/);
  assert.equal(await plain("echo", '{"$undefined":true}'), '{"$undefined":true}\n');
});

Deno.test("a service's rate counts for each client, whose address may come with a port", async () => {
  await using it = await open({ rate: { perSecond: 0.01, burst: 1 } });
  const who = (from: string) =>
    client<typeof users>(it.url, { attempts: 1, headers: { "x-forwarded-for": from } }).who();
  assert.equal(await who("192.0.2.1:50000"), "anonymous:192.0.2.1");
  await assert.rejects(who("192.0.2.1:50001"), { code: "rate_limited", mayHaveRun: false });
  assert.equal(await who("192.0.2.2"), "anonymous:192.0.2.2");
  assert.match(await who("[2001:db8::7]:50000"), /^anonymous:2001:db8/);
  assert.match(await who("2001:db9::7"), /^anonymous:2001:db9/);
});

Deno.test("a declared error has the HTTP status that its definition names", async () => {
  await using it = await open();
  const { fail } = client<typeof users>(it.url);
  const problem = (name: "notFound" | "locked") =>
    fail(name).catch(({ problem }) => [problem.status, problem.error]);
  assert.deepEqual(await problem("notFound"), [404, "notFound"]);
  assert.deepEqual(await problem("locked"), [422, "locked"]);
  for (const httpStatuses of [{ notFound: 200 }, { other: 404 }]) {
    assert.throws(() => defineService("a", { ...users, httpStatuses }), /httpStatuses/);
  }
});

Deno.test("a client that demands a version gets no older server", async () => {
  await using it = await open();
  assert.equal(await client<typeof users>(it.url, { version: 1 }).echo(1), 1);
  const headers = { "mycnet-timeout": "20" };
  const newer = client<typeof users>(it.url, { version: 2, attempts: 1, headers });
  await assert.rejects(newer.echo(1), { code: "unavailable", mayHaveRun: false });
});

Deno.test("a client fails over to the next gateway and stays there, also with a used key", async () => {
  await using it = await open();
  const asked: number[] = [];
  const { echo, add, who } = client<typeof users>(it.urls, {
    fetch(url, init) {
      asked.push(it.urls.findIndex((base) => url.startsWith(base)));
      return fetch(url, init);
    },
  });
  const idempotencyKey = crypto.randomUUID();
  assert.equal(await echo(1, { idempotencyKey }), 1);
  await it.remove(it.nodes[0]);
  assert.equal(await add("a", [1]), "a 1");
  assert.equal(await who(), "anonymous:127.0.0.1");
  await echo(1, { idempotencyKey, attempts: 1 }).catch(() => {});
  assert.deepEqual(asked, [0, 0, 1, 1, 1]);
});

Deno.test("a call that a crashing gateway has received is not repeated at the next", async () => {
  await using it = await open();
  const listener = Deno.listen({ hostname: "127.0.0.1", port: 0 });
  const crashed = (async () => {
    using connection = await listener.accept();
    listener.close();
    const request = async () => {
      const bytes = new Uint8Array(4096);
      for (let text = ""; !text.endsWith("0\r\n\r\n");) {
        text += new TextDecoder().decode(bytes.subarray(0, (await connection.read(bytes))!));
      }
    };
    await request();
    const answer =
      "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 1\r\n\r\n1";
    await connection.write(new TextEncoder().encode(answer));
    await request();
  })();
  const { echo } = client<typeof users>([`http://127.0.0.1:${listener.addr.port}`, it.url]);
  assert.equal(await echo(1), 1);
  await assert.rejects(echo(2), { code: "unreachable", mayHaveRun: true });
  await crashed;
  assert.equal(await echo(3), 3);
});
