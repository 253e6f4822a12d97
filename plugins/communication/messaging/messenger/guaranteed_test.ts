import assert from "node:assert/strict";
import { messageTypes } from "@mycnet/protocols/frame";
import { CallError } from "../../../../core/kit/failure.ts";
import { NodeDelivery } from "../delivery/delivery.ts";
import {
  deliveryConfigOf,
  DeliveryNode,
  end,
  MemoryDatabases,
  outcome,
} from "../../../../tests/doubles/delivery.ts";
import { FakeNet, FakeNode } from "../../../../tests/doubles/network.ts";
import { KeyedRequests } from "../../../shared/calls/keyed.ts";
import { Tracing } from "../../../shared/calls/tracing.ts";
import { NodeMessenger } from "./messenger.ts";

Deno.test("a handler that never ends has failed after a time, and those behind its message go on", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a");
  a.node.hint("b", "b");
  const node = new FakeNode(net, "b");
  const { host, peers, policy } = node;
  const databases = new MemoryDatabases();
  const config = deliveryConfigOf({ attempts: 2 });
  const delivery = new NodeDelivery({ host, self: "b", peers, policy, databases, config });
  const times = () => ({ drainTimeout: 0, handlerTimeout: 60_000 });
  const keyed = new KeyedRequests(host);
  const messenger = new NodeMessenger(host, peers, delivery, new Tracing(), keyed, times);
  const said: string[] = [];
  messenger.handle("custom.stuck", (_, { signal }) => {
    said.push("begins");
    signal.addEventListener("abort", () => said.push(signal.reason.message));
    return new Promise(() => {});
  });
  messenger.handle("custom.fine", () => void said.push("fine"));
  for (const route of ["stuck", "fine"]) {
    const { custom } = messageTypes;
    const sent = a.delivery.send("b", "guaranteed", custom, { route }, new Uint8Array(1), {});
    assert.equal(await outcome(net, sent), undefined);
  }
  await net.host.until(() => said.includes("fine"), 130_000);
  const late = "the handler exceeded plugins.messenger.handlerTimeout";
  assert.deepEqual(said, ["begins", late, "begins", late, "fine"]);
  const [{ reason, error }] = delivery.deadLetters(1).letters;
  assert.deepEqual([reason, error], ["failed", late]);
  messenger[Symbol.dispose]();
  delivery[Symbol.dispose]();
  await node.stop();
  databases[Symbol.dispose]();
  await end(net, a);
});

Deno.test("a handler that a shortage of memory has stopped uses up no attempt", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a");
  a.node.hint("b", "b");
  const node = new FakeNode(net, "b");
  const { host, peers, policy } = node;
  const databases = new MemoryDatabases();
  const config = deliveryConfigOf({ attempts: 2 });
  const delivery = new NodeDelivery({ host, self: "b", peers, policy, databases, config });
  const times = () => ({ drainTimeout: 0, handlerTimeout: 60_000 });
  const keyed = new KeyedRequests(host);
  const messenger = new NodeMessenger(host, peers, delivery, new Tracing(), keyed, times);
  const cause = new CallError("overloaded", "short", { details: { reason: "memory_short" } });
  let calls = 0;
  messenger.handle("custom.count", () => {
    calls++;
    if (calls < 5) throw new Error("could not count", { cause });
  });
  const fields = { route: "count" };
  const body = new Uint8Array(1);
  await outcome(net, a.delivery.send("b", "guaranteed", messageTypes.custom, fields, body, {}));
  await net.host.until(() => calls === 5, 60_000);
  assert.deepEqual(delivery.deadLetters(1).letters, []);
  messenger[Symbol.dispose]();
  delivery[Symbol.dispose]();
  await node.stop();
  databases[Symbol.dispose]();
  await end(net, a);
});
