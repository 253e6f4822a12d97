// Messages whose handler fails, and whose sender is not told.
import assert from "node:assert/strict";
import { z } from "zod";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import type { NamedHandler } from "../../../../core/contracts/messenger.ts";
import { deliveryConfigOf, MemoryDatabases } from "../../../../tests/doubles/delivery.ts";
import { bytes } from "../../../../tests/doubles/connections.ts";
import { bytesHandler, defineMessage, toBytes } from "../../../../core/kit/define_message.ts";
import { NodeDelivery } from "../delivery/delivery.ts";
import { FakeNet, FakeNode } from "../../../../tests/doubles/network.ts";
import { Cluster } from "../../../../tests/doubles/messenger.ts";
import { NodeMessenger } from "./messenger.ts";

Deno.test("whatever the handler of a message without an answer fails with is logged and counted", async () => {
  await using cluster = new Cluster("a", "b");
  const [a, b] = [cluster.of("a"), cluster.of("b")];
  const handlers: Record<string, NamedHandler> = {
    "custom.transaction": (_, { transaction }) => transaction(() => {}),
    "custom.call": () => Promise.reject(new MycnetError("unavailable", "nobody serves stock")),
    "custom.plain": () => {
      throw new Error("plain");
    },
  };
  for (const [name, handler] of Object.entries(handlers)) b.handle(name, handler);
  for (const reliability of ["best-effort", "high"] as const) {
    for (const name of Object.keys(handlers)) {
      // Of some failures the sender hears as well.
      await cluster.settled(a.send("b", name, bytes(""), { reliability }).catch(() => {}));
    }
  }
  await cluster.host.until(() => b.metrics().messages_failed === 6);
  const lines = JSON.stringify(cluster.nodes.get("b")!.host.lines);
  for (const why of ["only guaranteed messages have", "nobody serves stock", "plain"]) {
    assert(lines.includes(why), why);
  }
});

Deno.test("what the receiver's definition refuses is logged there by its field, and an acknowledged send rejects", async () => {
  await using cluster = new Cluster("a", "b");
  const [a, b] = [cluster.of("a"), cluster.of("b")];
  const old = defineMessage("custom.order", z.object({ a: z.int() }));
  const current = defineMessage("custom.order", z.object({ a: z.int(), count: z.int() }));
  b.handle("custom.order", bytesHandler(current, () => assert.fail("handled"), () => {}));
  const body = await toBytes(old, { a: 1 });
  await cluster.settled(a.send("b", "custom.order", body, { reliability: "best-effort" }));
  const error = await cluster.fails(a.send("b", "custom.order", body, { reliability: "high" }));
  assert.equal(error.code, "invalid_argument");
  assert.match(error.message, /node "b"/);
  assert.equal(b.metrics().messages_failed, 2);
  const lines = cluster.nodes.get("b")!.host.lines.map((it) => JSON.stringify(it));
  const told = lines.find((it) => it.includes("is invalid: count"));
  assert.match(told ?? "", /"from":"a"/);
});

Deno.test("what a guaranteed message's handler throws after its transaction is logged: it does not come again", async () => {
  const net = new FakeNet();
  const databases = new MemoryDatabases();
  const node = new FakeNode(net, "a");
  const { host, peers, policy } = node;
  const config = deliveryConfigOf();
  const delivery = new NodeDelivery({ host, self: "a", peers, policy, databases, config });
  const messenger = new NodeMessenger(host, peers, delivery);
  messenger.handle("custom.late", async (_, { transaction }) => {
    transaction(() => {});
    await null;
    throw new Error("the mail was not sent");
  });
  messenger.handle("custom.twice", (_, { transaction }) => {
    transaction(() => {});
    transaction(() => {});
  });
  for (const name of ["custom.late", "custom.twice"]) {
    await net.settled(messenger.send("a", name, bytes(""), { reliability: "guaranteed" }));
  }
  await net.host.until(() => messenger.metrics().messages_failed === 2);
  const lines = JSON.stringify(host.lines);
  assert.match(lines, /the mail was not sent/);
  assert.match(lines, /a message can have only one transaction/);
  messenger[Symbol.dispose]();
  delivery[Symbol.dispose]();
  await node.stop();
  databases[Symbol.dispose]();
});
