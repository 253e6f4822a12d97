import assert from "node:assert/strict";
import { messageTypes } from "@mycnet/protocols/frame";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { bytes } from "../../../../tests/doubles/connections.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import { DeliveryNode, end, outbox, outcome } from "../../../../tests/doubles/delivery.ts";

Deno.test("a stored message keeps NUL and U+FEFF in its name, affinity and error", async () => {
  const text = "\ufeffa\0b";
  const net = new FakeNet();
  const crashed = new DeliveryNode(net, "a");
  crashed.node.hint("b", "b");
  const fields = { route: text, affinityKey: text };
  await outcome(
    net,
    crashed.delivery.send("b", "guaranteed", messageTypes.custom, fields, bytes("1"), {}),
  );
  await crashed.crash();
  const a = new DeliveryNode(net, "a", { databases: crashed.databases, generation: 2 });
  a.node.hint("b", "b");
  const b = new DeliveryNode(net, "b");
  const seen: unknown[] = [];
  b.answer = ({ fields: { route, affinityKey } }) => {
    seen.push({ route, affinityKey });
    return Promise.reject(new MycnetError("invalid_argument", text));
  };
  await net.host.until(() => seen.length > 0 && outbox(a) === 0, 60_000);
  const [{ name, error }] = b.delivery.deadLetters(1).letters;
  assert.deepEqual({ name, error }, { name: `custom.${text}`, error: text });
  await b.delivery.retryDead();
  assert.deepEqual(seen, [fields, fields]);
  await end(net, a, b);
});
