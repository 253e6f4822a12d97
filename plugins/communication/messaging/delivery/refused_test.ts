// Messages that the receiver's policy does not let in.
import assert from "node:assert/strict";
import { messageTypes } from "@mycnet/protocols/frame";
import { bytes } from "../../../../tests/doubles/connections.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import { DeliveryNode, end, hasCode, outcome } from "../../../../tests/doubles/delivery.ts";

Deno.test("an acknowledged message that its sender may not send reaches no handler, and its sender learns why", async () => {
  const net = new FakeNet();
  const client = new DeliveryNode(net, "client", { type: "hyphae" });
  const b = new DeliveryNode(net, "b");
  client.node.hint("b", "b");
  const types: number[] = [];
  b.answer = ({ type }) => (types.push(type), "taken");
  const log = messageTypes["replication.log"];

  const refused = await outcome(net, client.delivery.send("b", "high", log, {}, bytes("no"), {}));
  hasCode(refused, "permission_denied");
  assert.match((refused as Error).message, /policy of node "b"/);
  assert.equal(await outcome(net, client.send("b", "yes")), undefined);
  assert.deepEqual(types, [messageTypes.custom]);

  // A guaranteed one is promised before it is sent: it is kept, said, and holds nobody up.
  await outcome(net, client.delivery.send("b", "guaranteed", log, {}, bytes("no"), {}));
  await outcome(net, client.send("b", "yes", "guaranteed"));
  await net.host.until(() => client.delivery.metrics().outbox_messages === 0);
  assert.deepEqual(types, [messageTypes.custom, messageTypes.custom]);
  assert.equal(client.delivery.metrics().messages_undelivered, 1);
  assert.equal(b.node.policy.counts.send, 2);
  assert.deepEqual(b.delivery.deadLetters(9).letters.map((it) => it.reason), ["refused"]);
  const [retried] = await b.delivery.retryDead();
  assert.deepEqual([retried.ok, types.length, b.delivery.deadLetters(0).count], [false, 2, 1]);
  await end(net, client, b);
});
