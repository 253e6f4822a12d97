// Every kind of input gets its answer just below its limit, far above it, and invalid at full size,
// from a node whose heap is as small as in the shipped manifests.
import assert from "node:assert/strict";
import { codecLimits, encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import {
  maxBodyBytes,
  maxGuaranteedBytes,
  maxInputObjects,
  queueLimits,
  sessionLimits,
  workflowLimits,
} from "../../../core/mod.ts";
import { createNode, defineMessage, type Node } from "../../../mod.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { freePort } from "../../harness/ports.ts";
import { rootPath, startDeno, taskPermissions } from "../../harness/processes.ts";
import { patienceMs } from "../../harness/wait.ts";
import {
  cart,
  checkout,
  news,
  type Order,
  order,
  orders,
  packing,
  placed,
  shop,
} from "./sized_inputs.ts";

const mebibyte = 1024 * 1024;
const timeout = patienceMs;
const line = { sku: "a-1", name: "tea", count: 1, cents: 250, currency: "EUR", isGift: false };
const small: Order = { note: "", lines: [line] };

/** A way to send an order. */
interface Kind {
  readonly limit: number;
  /** Default: MessagePack. */
  readonly isJson?: boolean;
  send(value: Order): Promise<unknown>;
}

function sizeOf(value: unknown, { isJson }: Kind): number {
  return isJson ? JSON.stringify(value).length : encode(value).length;
}

/** Returns an order of copies of one line, which leaves 1 KiB of a limit for an envelope. */
function filled(kind: Kind, item: object, most = Infinity): Order {
  const itemBytes = sizeOf([item, item], kind) - sizeOf([item], kind);
  const count = Math.min(most, Math.floor((kind.limit - 1024) / itemBytes));
  return { note: "", lines: new Array(count).fill(item) };
}

function nested(depth: number): unknown {
  return depth === 0 ? 1 : [nested(depth - 1)];
}

function nodeKinds(node: Node): Record<string, Kind> {
  const calls = node.client(shop);
  const { valueBytes } = workflowLimits;
  const { stateBytes } = sessionLimits;
  let runs = 0;
  // The sender's schema accepts anything, so that the receiver has to refuse.
  const unchecked = defineMessage(placed.name, z.unknown(), z.int());
  const guaranteed = { reliability: "guaranteed" } as const;
  return {
    "a call": { limit: maxBodyBytes, send: (it) => calls.place(it, { timeout }) },
    "an upload": { limit: maxBodyBytes, send: (it) => calls.upload(undefined, [it], { timeout }) },
    "a request": {
      limit: codecLimits.bytes,
      send: (it) => node.request("small", unchecked, it, { timeout }),
    },
    "a message": { limit: codecLimits.bytes, send: (it) => node.send("small", placed, it) },
    "a guaranteed message": {
      limit: maxGuaranteedBytes,
      send: (it) => node.send("small", placed, it, guaranteed),
    },
    "a topic's value": { limit: mebibyte, send: (it) => node.publish(news, {}, it) },
    "a session's state": {
      limit: stateBytes,
      send: (it) => node.session(cart, "ada").place(it, { timeout }),
    },
    "a record": { limit: stateBytes, send: (it) => node.table(orders).put("1", it, { timeout }) },
    "a store's value": { limit: mebibyte, send: (it) => node.store("drafts", order).set("1", it) },
    "a job": { limit: queueLimits.valueBytes, send: (it) => node.queue(packing).add(it) },
    "a run": { limit: valueBytes, send: (it) => node.workflow(checkout, `${runs++}`).start(it) },
    "a signal": {
      limit: valueBytes,
      send: (it) =>
        node.workflow(checkout, `${runs++}`).signal("change", it, { start: { input: small } }),
    },
  };
}

/** The ways to send a text that names something. */
function namedKinds(node: Node): Record<string, (name: string) => unknown> {
  const drafts = node.store("drafts", order);
  const calls = node.client(shop);
  return {
    "a session's key": (it) => node.session(cart, it).place(small),
    "a record's key": (it) => node.table(orders).put(it, small),
    "a record's key to read": (it) => node.table(orders).get(it),
    "a store's key": (it) => drafts.set(it, small),
    "a store's key to read": (it) => drafts.get(it),
    "a store's expected key": (it) => drafts.set("1", small, { expect: { [it]: 0 } }),
    "a store's prefix": (it) => drafts.list({ prefix: it }),
    "a latent store's key": (it) => node.store("flags", order, { tier: "latent" }).set(it, small),
    "a listing's prefix": (it) => Array.fromAsync(node.sessions(cart).list({ prefix: it })),
    "a job's id": (it) => node.queue(packing).add(small, { id: it }),
    "a job's id to read": (it) => node.queue(packing).result(it),
    "a run's id": (it) => node.workflow(checkout, it).start(small),
    "a signal's name": (it) => node.workflow(checkout, "0").signal(it as "change", small),
    "a lock's name": (it) => node.lock(it),
    "a message's name": (it) => node.send("small", `custom.${it}`, new Uint8Array()),
    "an idempotency key": (it) => calls.place(small, { idempotencyKey: it }),
    "a call's metadata": (it) => calls.place(small, { metadata: { note: it } }),
  };
}

function httpKinds(gateway: string, admin: string, token: string): Record<string, Kind> {
  let runs = 0;
  const over = (limit: number, request: (value: Order) => [string, unknown, string?]): Kind => ({
    limit,
    isJson: true,
    async send(value) {
      const [url, body, method = "POST"] = request(value);
      const headers = {
        "content-type": "application/json",
        ...url.startsWith(admin) && { authorization: `Bearer ${token}` },
      };
      const response = await fetch(url, { method, headers, body: JSON.stringify(body) });
      const text = await response.text();
      if (response.ok) return;
      const { code, detail } = JSON.parse(text);
      throw Object.assign(new Error(detail), { code, details: text });
    },
  });
  const { valueBytes } = workflowLimits;
  return {
    "a gateway's call": over(mebibyte, (it) => [`${gateway}/shop/place`, it]),
    "a gateway's session call": over(mebibyte, (it) => [`${gateway}/cart/place?key=bob`, it]),
    "a gateway's record": over(mebibyte, (it) => [`${gateway}/orders/put?key=2`, it]),
    "a gateway's job": over(valueBytes, (it) => [`${gateway}/packing/add`, { input: it }]),
    "a gateway's run": over(
      valueBytes,
      (input) => [`${gateway}/checkout/start?key=g${runs++}`, { input }],
    ),
    "an operator's call": over(mebibyte, (it) => [`${admin}/services/shop/place`, it]),
    "an operator's store value": over(
      mebibyte,
      (it) => [`${admin}/api/v1/stores/primary/record?store=drafts&key=2`, it, "PUT"],
    ),
  };
}

async function assertRefused(sending: () => Promise<unknown>, code: string, says: RegExp) {
  const error = await Promise.try(sending).then(() => assert.fail("it was accepted"), (it) => it);
  assert.equal(error.code, code, error.message);
  assert.match(error.message, says);
  assert.ok(JSON.stringify([error.message, error.details]).length < 16_384);
}

async function checkKind(kind: Kind): Promise<void> {
  await kind.send(filled(kind, line));

  const ownLimit = new RegExp(`limit (is|of) ${kind.limit}\\b`);
  // An HTTP server may close the connection of a body that it has refused while that is being sent.
  for (const bytes of kind.isJson ? [kind.limit + 1024] : [kind.limit + 20_000, 50e6]) {
    const large = { note: "x".repeat(bytes), lines: [] };
    await assertRefused(() => kind.send(large), "too_large", bytes < 50e6 ? ownLimit : /limit/);
  }

  const wrong = filled(kind, {}, maxInputObjects - 100);
  await assertRefused(() => kind.send(wrong), "invalid_argument", /lines\.0\.sku: /);
  const unchecked = filled(kind, { ...line, sku: "" });
  await assertRefused(() => kind.send(unchecked), "invalid_argument", /lines\.0\.sku: /);
  const deep = { note: nested(100), lines: [] } as unknown as Order;
  await assertRefused(() => kind.send(deep), "invalid_argument", /note|nested/);

  await kind.send(small);
}

Deno.test("a node with a heap of 512 MiB answers input of any size, and goes on serving", async (t) => {
  const nodes = [{ id: "small", type: "sclerotia" }, { id: "sender", type: "rhizomorph" }] as const;
  await using cluster = await TestCluster.create(nodes);
  const [gateway, admin] = [freePort(), freePort()].map((port) => `127.0.0.1:${port}`);
  const services = ["shop", "cart", "orders", "packing", "checkout"];
  const plugins = { greeter: false, peers: { healthCheck: { timeout } } };
  await cluster.declare("small", [], {
    plugins: {
      ...plugins,
      admin: { bindAddress: admin },
      "public-gateway": { bindAddress: gateway, services, anonymous: services },
    },
  });
  await cluster.declare("sender", ["small"], { plugins });
  await using child = startDeno([
    "run",
    "--quiet",
    "--v8-flags=--max-old-space-size=512",
    ...taskPermissions("node"),
    `${rootPath}tests/integration/bad_input/small_heap_node.ts`,
    cluster.configPath("small"),
  ]);
  await child.event("ready");
  const token = await Deno.readTextFile(`${cluster.stateDir}/nodes/small/admin.token`);
  await using sender = await createNode({ config: cluster.configPath("sender"), log: () => {} });
  await sender.client(shop).place(small, { timeout });

  const kinds = {
    ...nodeKinds(sender),
    ...httpKinds(`http://${gateway}/services`, `http://${admin}`, token.trim()),
  };
  for (const [name, kind] of Object.entries(kinds)) await t.step(name, () => checkKind(kind));

  await t.step("a full-size list of empty objects is refused before it is decoded", async () => {
    for (const name of ["a call", "an upload", "a request", "a session's state", "a record"]) {
      const wrong = filled(kinds["a call"], {}, name === "a call" ? Infinity : maxInputObjects);
      await assertRefused(() => kinds[name].send(wrong), "too_large", /the limit is 1000000\b/);
    }
  });
  await t.step("a huge key, id or name is refused with a small error", async () => {
    for (const [name, send] of Object.entries(namedKinds(sender))) {
      const error = await Promise.try(send, "k".repeat(20e6)).then(() => "accepted", (it) => it);
      if (error === "accepted" && name.endsWith("to read")) continue;
      assert.match(`${error.code}`, /^(invalid_argument|too_large)$/, `${name}: ${error}`);
      assert.ok(error.message.length < 5000, name);
      assert.doesNotMatch(error.message, /then\[|if\[|route|mycnet\.|maxFrameBytes/, name);
    }
  });
  await t.step("bytes beyond a link's send queue are refused at every level", async () => {
    for (const reliability of ["best-effort", "high", "guaranteed"] as const) {
      const sending = () => sender.send("small", "custom.x", new Uint8Array(50e6), { reliability });
      await assertRefused(sending, "too_large", /50000000/);
    }
  });
  assert.equal(await sender.client(shop).place(small, { timeout }), 1);
});
