import assert from "node:assert/strict";
import type { MycnetError } from "../../../../core/kernel/errors.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import {
  DeliveryNode,
  end,
  hasCode,
  numbers,
  outbox,
  outcome,
} from "../../../../tests/doubles/delivery.ts";

Deno.test("a guaranteed message for an id that nobody has heard of is refused with the nearest one, unless one insists", async () => {
  const net = new FakeNet();
  const [a, b] = [new DeliveryNode(net, "a"), new DeliveryNode(net, "billing")];
  assert.equal(await outcome(net, a.send("billing", "0", "guaranteed")), undefined, "it is alone");
  a.node.hint("billing", "billing");
  await net.host.until(() => b.arrived.length === 1, 60_000);
  const error = await outcome(net, a.send("biling", "1", "guaranteed"));
  hasCode(error, "unknown_peer");
  assert.match((error as MycnetError).message, /"biling", did you mean "billing"\?/);
  assert.match((error as MycnetError).remedy, /toUnknown/);
  await net.host.until(() => outbox(a) === 0);
  const options = { toUnknown: true };
  assert.equal(await outcome(net, a.send("archive", "2", "guaranteed", options)), undefined);
  assert.equal(await outcome(net, a.send("archive", "3", "guaranteed")), undefined, "known now");
  assert.equal(outbox(a), 2);
  await end(net, a, b);
});

Deno.test("an id that becomes known in a moment is sent to, in order", async () => {
  const net = new FakeNet();
  const [a, b, c] = ["a", "b", "c"].map((id) => new DeliveryNode(net, id));
  a.node.hint("b", "b");
  await outcome(net, a.send("b", "0"));
  const early = numbers(1, 3).map((it) => a.send("c", it, "guaranteed"));
  await net.host.advance(250);
  a.node.hint("c", "c");
  const late = a.send("c", "4", "guaranteed");
  assert.equal(await outcome(net, Promise.all([...early, late])), undefined);
  await net.host.until(() => c.arrived.length === 4);
  assert.deepEqual(c.texts, numbers(1, 4));
  await end(net, a, b, c);
});
