// When messages are sent again, over links in memory and virtual time.
import assert from "node:assert/strict";
import { decodeNotices, encodeNotices } from "@mycnet/protocols/delivery";
import { messageTypes } from "@mycnet/protocols/frame";
import { MycnetError } from "../../../../core/mod.ts";
import { bytes, text } from "../../../../tests/doubles/connections.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import {
  deliveryConfigOf,
  DeliveryNode,
  end,
  hasCode,
  numbers,
  outbox,
  outcome,
} from "../../../../tests/doubles/delivery.ts";
import { newSenders, NodeDelivery } from "./delivery.ts";
import { SuspectLimiter } from "../../../cluster/suspects/limiter.ts";

function pair(): [FakeNet, DeliveryNode, DeliveryNode] {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a");
  a.node.hint("b", "b");
  return [net, a, new DeliveryNode(net, "b")];
}

Deno.test("a handler that needs minutes gets each message once, over one link", async () => {
  const [net, a, b] = pair();
  b.answer = () => net.host.sleep(400_000);
  for (const it of numbers(1, 2)) await outcome(net, a.send("b", it, "guaranteed"));
  await net.host.until(() => outbox(a) === 0, 900_000);
  assert.equal(a.delivery.metrics().messages_retransmitted, 0);
  assert.equal(net.wires.length, 1);
  await end(net, a, b);
});

Deno.test("a drop whose report was lost is reported again in answer to a probe", async () => {
  const [net, a, b] = pair();
  await outcome(net, a.send("b", "0"));
  const link = b.node.peers.link("a")!;
  const { ack } = link;
  link.ack = () => void (link.ack = ack);
  b.answer = ({ redelivered }) => redelivered ? "taken" : "busy";
  const startMs = net.host.now();
  assert.equal(await outcome(net, a.send("b", "1")), undefined);
  assert.deepEqual(b.arrived, ["0", "again:1"]);
  assert(net.host.now() - startMs < 1000);
  await end(net, a, b);
});

Deno.test("a receiver that answers no probe leaves a high message undelivered", async () => {
  const [net, a, b] = pair();
  await outcome(net, a.send("b", "0"));
  b.node.peers.link("a")!.ack = () => {};
  let error: unknown;
  a.send("b", "1").catch((it) => error = it);
  await net.host.until(() => error !== undefined, 180_000);
  hasCode(error, "undelivered");
  await end(net, a, b);
});

Deno.test("a high message is not handled after its ttl, whether it was sent or still waited", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a", { delivery: { window: { messages: 1 } } });
  const b = new DeliveryNode(net, "b");
  a.node.hint("b", "b");
  await outcome(net, a.send("b", "0"));
  b.answer = () => "busy";
  const errors = ["sent", "waiting"].map((it) =>
    a.send("b", it, "high", { ttl: 100 }).catch((error) => error)
  );
  await net.host.advance(50);
  b.answer = () => "taken";
  assert.equal(await outcome(net, a.send("b", "in time", "high", { ttl: "5s" })), undefined);
  for (const error of await Promise.all(errors)) hasCode(error, "deadline_exceeded");
  assert.deepEqual(b.texts, ["0", "in time"]);
  await end(net, a, b);
});

Deno.test("an earlier run's messages have left the disk before the receiver sees a later one", async () => {
  const net = new FakeNet();
  const first = new DeliveryNode(net, "a");
  await outcome(net, first.send("b", "old", "guaranteed"));
  await first.crash();
  const a = new DeliveryNode(net, "a", { databases: first.databases, generation: 2 });
  await outcome(net, a.send("b", "new", "guaranteed"));
  const b = new DeliveryNode(net, "b");
  const stored: unknown[] = [];
  b.answer = () => (stored.push(outbox(a)), "taken");
  a.node.hint("b", "b");
  await net.host.until(() => outbox(a) === 0, 60_000);
  assert.deepEqual(stored, [2, 1]);
  await end(net, a, b);
});

Deno.test("a message that never finds room does not fail those behind it", async () => {
  const [net, a, b] = pair();
  b.answer = ({ body }) => text(body) === "stuck" ? "busy" : "taken";
  const sends = ["stuck", "1", "stuck", "2"].map((it) =>
    a.send("b", it).then(() => "ok", ({ code }) => code)
  );
  await outcome(net, Promise.all(sends));
  assert.deepEqual(await Promise.all(sends), ["undelivered", "ok", "undelivered", "ok"]);
  assert.deepEqual(b.texts, ["1", "2"]);
  await end(net, a, b);
});

Deno.test("a fenced send awaits the check of its token, and other sends do not", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a", { delivery: { window: { messages: 2 } } });
  const b = new DeliveryNode(net, "b");
  a.node.hint("b", "b");
  b.answer = ({ body }) => {
    const what = text(body);
    if (what === "plain" || what === "known") return "taken";
    return net.host.sleep(1000).then(() => {
      if (what === "stale") throw new MycnetError("lease_lost", "on purpose");
      if (what === "failing") throw new MycnetError("no_quorum", "on purpose");
    });
  };
  const sends = ["stale", "valid", "failing", "known"].map((it) =>
    sendFenced(a, it).then(() => "ok", ({ code }) => code)
  );
  const startMs = net.host.now();
  assert.equal(await outcome(net, a.send("b", "plain")), undefined);
  assert(net.host.now() - startMs < 500);
  await outcome(net, Promise.all(sends));
  assert.deepEqual(await Promise.all(sends), ["lease_lost", "ok", "unavailable", "ok"]);
  await end(net, a, b);
});

Deno.test("a fenced send rejects if the outcome of its check is lost", async () => {
  const [net, a, b] = pair();
  await outcome(net, a.send("b", "0"));
  b.answer = () => Promise.reject(new MycnetError("lease_lost", "on purpose"));
  loseNotice(b, "stale");
  let error: unknown;
  sendFenced(a, "stale").catch((it) => error = it);
  await net.host.until(() => error !== undefined, 31_000);
  hasCode(error, "undelivered");
  await end(net, a, b);
});

function sendFenced(from: DeliveryNode, what: string): Promise<void> {
  const fields = { route: "test", fencingEpoch: 1 };
  return from.delivery.send("b", "high", messageTypes.custom, fields, bytes(what), {});
}

/** Loses the next notice of a kind that `node` sends to node "a". */
function loseNotice(node: DeliveryNode, kind: string): void {
  const link = node.node.peers.link("a")!;
  const ack = link.ack.bind(link);
  link.ack = (payload) => {
    const notices = decodeNotices(payload)!;
    const others = notices.filter((it) => it.kind !== kind);
    if (others.length < notices.length) link.ack = ack;
    if (others.length > 0) ack(encodeNotices(others));
  };
}

for (const isLost of [false, true]) {
  const name = isLost ? ", even if the report of the drop is lost" : "";
  Deno.test(`every priority goes on after a reload that keeps the link${name}`, async () => {
    const net = new FakeNet();
    const senders = newSenders();
    const a = new DeliveryNode(net, "a");
    const b = new DeliveryNode(net, "b", { senders });
    a.node.hint("b", "b");
    const priorities = ["high", "normal"] as const;
    const sendAll = () =>
      Promise.all(priorities.map((priority) => a.send("b", priority, "high", { priority })));
    await outcome(net, sendAll());
    b.delivery[Symbol.dispose]();
    const { host, peers, policy } = b.node;
    const reloaded = new NodeDelivery({
      ...{ host, peers, policy, senders },
      self: "b",
      databases: b.databases,
      suspects: new SuspectLimiter(host),
      config: deliveryConfigOf(),
    });
    reloaded.receive(() => "taken");
    if (isLost) loseNotice(b, "dropped");
    assert.equal(await outcome(net, sendAll()), undefined);
    reloaded[Symbol.dispose]();
    await end(net, a, b);
  });
}

for (const level of ["high", "guaranteed"] as const) {
  Deno.test(`a gap before a ${level} message is reported as a drop`, async () => {
    const [net, a, b] = pair();
    await outcome(net, a.send("b", "0", level));
    await net.host.advance(100);
    const link = a.node.peers.link("b")!;
    const { send } = link;
    link.send = () => {
      link.send = send;
      return true;
    };
    await outcome(net, Promise.all(numbers(1, 3).map((it) => a.send("b", it, level))));
    await net.host.until(() => b.texts.length === 4, 1000);
    assert.deepEqual(b.texts, numbers(0, 3));
    await end(net, a, b);
  });
}
