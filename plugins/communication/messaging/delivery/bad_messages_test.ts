// One bad guaranteed message does not hold up the rest, over links in memory and virtual time.
import assert from "node:assert/strict";
import { messageTypes } from "@mycnet/protocols/frame";
import { type ErrorCode, MycnetError, type SendOptions } from "../../../../core/mod.ts";
import { bytes, text } from "../../../../tests/doubles/connections.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import {
  DeliveryNode,
  end,
  hasCode,
  numbers,
  outbox,
  outcome,
} from "../../../../tests/doubles/delivery.ts";

/** Two nodes. The receiver has a handler only for the route of `DeliveryNode.send`. */
function pair(delivery: Record<string, unknown> = {}) {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a");
  const b = new DeliveryNode(net, "b", { delivery });
  a.node.hint("b", "b");
  b.answer = ({ fields }) => fields.route === "test" ? "taken" : "unhandled";
  const send = (route: string, what: string, options: SendOptions = {}): Promise<unknown> => {
    const fields = { route, fencingEpoch: options.fencingEpoch };
    const { custom } = messageTypes;
    return outcome(net, a.delivery.send("b", "guaranteed", custom, fields, bytes(what), options));
  };
  return { net, a, b, send };
}

const failures: [ErrorCode, SendOptions, string][] = [
  ["deadline_exceeded", {}, "failed after 3"],
  ["aborted", {}, "failed after 3"],
  ["lease_lost", {}, "failed after 3"],
  ["lease_lost", { fencingEpoch: 4 }, "invalid after 1"],
  ["unavailable", {}, "failed after 0"],
];
for (const [code, options, expected] of failures) {
  Deno.test(`a message that always fails with ${code} is set aside as ${expected}`, async () => {
    const { net, a, b, send } = pair({ attempts: 3, maxAge: "10s" });
    b.answer = ({ body }) =>
      text(body) === "bad" ? Promise.reject(new MycnetError(code, "on purpose")) : "taken";
    await send("test", "bad", options);
    await send("test", "good");
    await net.host.until(() => b.texts.includes("good"), 20_000);
    const [{ reason, attempts }] = b.delivery.deadLetters(1).letters;
    assert.equal(`${reason} after ${attempts}`, expected);
    await end(net, a, b);
  });
}

Deno.test("names without a handler hold up another for 5 s in all", async () => {
  const { net, a, b, send } = pair();
  for (const it of numbers(1, 3)) await send(`new${it}`, it);
  await send("test", "known");
  await net.host.advance(4500);
  assert.deepEqual(b.texts, []);
  await net.host.until(() => b.texts.includes("known"), 1000);
  await end(net, a, b);
});

Deno.test("a name that has filled its share waits for a handler, and others pass", async () => {
  const { net, a, b, send } = pair({ deadLetterBytes: 20_000 });
  const accepted: string[] = [];
  for (const it of numbers(1, 20)) {
    const error = await send("new", it, { wait: false });
    if (error === undefined) accepted.push(it);
    else hasCode(error, "overloaded");
    await net.host.advance(2000);
  }
  assert.deepEqual(accepted, numbers(1, 5));
  const { custom } = messageTypes;
  const waiting = a.delivery.send(
    "b",
    "guaranteed",
    custom,
    { route: "new" },
    bytes("waiting"),
    {},
  );
  assert.equal(await Promise.race([waiting, net.host.advance(1000).then(() => "waits")]), "waits");
  assert.equal(await send("test", "other"), undefined);
  await net.host.until(() => b.texts.includes("other"), 100);
  b.answer = () => "taken";
  b.delivery.retryUnhandled();
  await net.host.advance(100);
  assert.equal(await send("new", "later"), undefined);
  await net.host.until(() => outbox(a) === 0);
  assert.deepEqual(b.texts, ["other", ...accepted, "waiting", "later"]);
  await end(net, a, b);
});

Deno.test("a dead letter does not run after its ttl, also after a restart or by an operator", async () => {
  const { net, a, b, send } = pair();
  await send("new", "short", { ttl: "20s" });
  await send("new", "long", { ttl: "1h" });
  await net.host.until(() => outbox(a) === 0, 10_000);
  await b.crash();
  await net.host.advance(20_000);
  const again = new DeliveryNode(net, "b", { databases: b.databases, generation: 2 });
  const [retried] = await again.delivery.retryDead([1]);
  assert.match(retried.error!, /ttl has passed/);
  again.delivery.retryUnhandled();
  await net.host.until(() => again.delivery.deadLetters(1).count === 0);
  assert.deepEqual(again.texts, ["long"]);
  assert.equal(again.delivery.metrics().guaranteed_expired, 1);
  await end(net, a, again);
});

Deno.test("an expired letter that never gets a handler is deleted", async () => {
  const { net, a, b, send } = pair();
  await send("new", "short", { ttl: "20s" });
  await net.host.until(() => b.delivery.deadLetters(1).count === 1, 10_000);
  await net.host.until(() => b.delivery.health().status === "healthy", 90_000);
  const expiries = b.databases.file().prepare("SELECT 1 FROM meta WHERE key LIKE 'expires%'");
  assert.deepEqual(expiries.all(), []);
  await end(net, a, b);
});
