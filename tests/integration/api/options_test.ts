/** Every public method refuses malformed, misspelled and unknown options. */
import assert from "node:assert/strict";
import { z } from "zod";
import { client as httpClient } from "../../../client/mod.ts";
import { services } from "../../../core/contracts/services.ts";
import { programMembership } from "../../../core/node/program.ts";
import { createNode, defineService } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";

const say = { input: z.string(), output: z.string() };
const echo = defineService("echo", {
  version: 1,
  methods: { say, relay: say, items: { input: z.string(), stream: z.string() } },
});
const bytes = new Uint8Array(1);

/** A method, how it fails, a call of it, a malformed option, and a misspelled one. */
type Row = [string, "throws" | "rejects", (options: never) => unknown, object, string];

Deno.test("public methods validate their options", async (t) => {
  await using cluster = await createTestCluster(2, {
    node: () => ({ plugins: { replication: {} } }),
  });
  const [node, peer] = cluster.nodes;
  const client = node.client(echo);
  peer.handle("custom.a", () => bytes);
  node.handle("custom.a", () => bytes);
  peer.serve(echo, {
    say: (it) => it,
    relay: async (it, context) => {
      await peer.request(node.id, "custom.a", bytes, context);
      await peer.client(echo).say(it, { ...context });
      return await peer.client(echo).say(it, context);
    },
    items: async function* () {},
  });
  const named = node.get(services);
  const gossip = programMembership(undefined as never, undefined as never);
  const fetch = () => Promise.resolve(Response.json("x"));
  const http = httpClient<typeof echo>("http://gateway.invalid", { fetch });
  const all = Array.fromAsync;
  const { id } = peer;
  const source = () => new Blob().stream();
  const define = (parts: object) => defineService("a", { ...echo, ...parts });

  // deno-fmt-ignore
  const rows: Row[] = [
    ["createNode", "rejects", (o) => createNode(o), { logLevel: "loud" }, "confg"],
    ["createTestCluster", "rejects", (o) => createTestCluster(1, o), { node: {} }, "nodes"],
    ["defineService", "throws", define, { errors: 3 }, "httpStatus"],
    ["a method definition", "throws", (o: object) => define({ methods: { say: { ...say, ...o } } }), { idempotent: "no" }, "idempotant"],
    ["serve", "throws", (o) => node.serve(echo, {} as never, o), { rate: 10 }, "alow"],
    ["client", "throws", (o) => node.client(echo, o), { priority: "top" }, "timeoutMs"],
    ["call", "rejects", (o) => client.say("x", o), { node: 2 }, "timeoutMs"],
    ["stream", "rejects", (o) => all(client.items("x", o)), { signal: {} }, "singal"],
    ["named call", "rejects", (o) => named.call("echo", "say", "x", o), { version: "a" }, "verison"],
    ["named stream", "rejects", (o) => all(named.stream("echo", "items", "x", o)), { metadata: "a" }, "meta"],
    ["route", "throws", (o) => node.route("echo", o), { balance: 1 }, "balancer"],
    ["send", "rejects", (o) => node.send(id, "custom.a", bytes, o), { reliability: "sure" }, "ttlMs"],
    ["request", "rejects", (o) => node.request(id, "custom.a", bytes, o), { timeout: "x" }, "timout"],
    ["broadcast", "rejects", (o) => node.broadcast("custom.a", bytes, o), { wait: "5s" }, "prio"],
    ["scatter", "rejects", (o) => all(node.scatter("custom.a", bytes, o)), { nodes: id }, "node"],
    ["quorum", "rejects", (o) => node.quorum("custom.a", bytes, o), { nodes: id, need: 1 }, "needs"],
    ["messages", "throws", (o) => node.messages("custom.b", o), { signal: 1 }, "capacty"],
    ["events", "throws", (o) => node.events(o), { signal: new AbortController() }, "capacty"],
    ["bulk.send", "rejects", (o) => node.bulk.send(id, "a", source, o), { progress: 1 }, "sha265"],
    ["lock", "throws", (o) => node.lock("a", o), { signal: 1 }, "wiat"],
    ["cron", "throws", (o) => node.cron("a", "@daily", o, () => {}), { missed: "all" }, "timezone"],
    ["store", "throws", (o) => node.store("a", z.string(), o), { bound: 1 }, "teir"],
    ["memory", "rejects", (o) => node.memory("a", o), { ifLost: "new" }, "byte"],
    ["drain", "throws", (o) => node.drain(o), { timeout: "x" }, "timeoutMs"],
    ["cluster.add", "throws", (o) => node.cluster.add(o), { id: 1 }, "address"],
    ["cluster.remove", "rejects", (o) => node.cluster.remove("a", o), { unknown: "no" }, "certifed"],
    ["cluster.rollingRestart", "rejects", (o) => node.cluster.rollingRestart(o), { signal: 1 }, "dealy"],
    ["membership.query", "throws", (o) => gossip.query("a", bytes, o), { nodes: id }, "timeout"],
    ["membership.onMembers", "throws", (o) => gossip.onMembers(() => {}, o), { maxMs: "1s" }, "quiet"],
    ["HTTP client", "throws", (o) => httpClient("http://gateway.invalid", o), { fetch: 1 }, "header"],
    ["HTTP call", "rejects", (o) => http.say("x", o), { timeout: "soon" }, "timeoutMs"],
  ];
  for (const [name, how, call, malformed, typo] of rows) {
    await t.step(name, async () => {
      for (const options of [malformed, { [typo]: 1 }]) {
        const run = () => call(options as never) as Promise<unknown>;
        const expected = {
          code: name === "createNode" ? "config_invalid" : "invalid_argument",
          message: new RegExp(options === malformed ? Object.keys(options)[0] : "did you mean"),
        };
        if (how === "throws") assert.throws(run, expected);
        else await assert.rejects(run(), expected);
      }
    });
  }

  await t.step("a name that resembles no option is refused too", async () => {
    for (const [name, , call] of rows) {
      await assert.rejects(async () => await call({ colour: 1 } as never), /"colour"/, name);
    }
  });

  await t.step("a reason in place of its options bans no node", async () => {
    const removing = node.cluster.remove(id, "maintenance" as never);
    await assert.rejects(removing, { message: /the options must be an object/ });
    await node.request(id, "custom.a", bytes);
  });

  await t.step("null, a call's context and fences pass", async () => {
    const nulls = { signal: null, priority: null } as never;
    await node.client(echo, null as never).say("x", nulls);
    await node.send(id, "custom.a", bytes, nulls);
    await http.say("x", nulls);
    await Promise.all(["a", "b"].map(client.say as (input: string) => Promise<string>));
    await client.relay("x");
    await using lock = await node.lock("a", { signal: null } as never);
    await client.say("x", lock.fence);
    await node.request(id, "custom.a", bytes, lock.fence);
  });
});
