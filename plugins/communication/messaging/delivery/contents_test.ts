import { messageTypes } from "@mycnet/protocols/frame";
import assert from "node:assert/strict";
import type { ArrivedMessage } from "../../../../core/contracts/messenger.ts";
import { KeySealer, parseKeyList, type StateKey } from "../../../shared/storage/sealing.ts";
import { bytes, text } from "../../../../tests/doubles/connections.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import { DeliveryNode, MemoryDatabases, outcome } from "../../../../tests/doubles/delivery.ts";

const host = { randomBytes: (length: number) => crypto.getRandomValues(new Uint8Array(length)) };
/** What seals with the first of these keys. */
function sealer(...seeds: number[]): KeySealer {
  const words = seeds.map((it) => new Uint8Array(32).fill(it).toBase64()).join(" ");
  const keys = parseKeyList({ place: "a test", text: words }).keys as [StateKey, ...StateKey[]];
  return new KeySealer("databases", keys, host);
}

/** Everything in a database as one text. */
function dump(databases: MemoryDatabases): string {
  const file = databases.file();
  return ["outbox", "dead"].flatMap((table) => file.prepare(`SELECT * FROM ${table}`).all())
    .flatMap((row) => Object.values(row))
    .map((it) => it instanceof Uint8Array ? text(it) : String(it)).join("\n");
}

Deno.test("messages and dead letters are encrypted on disk, over changes of the key, and arrive as they were sent", async () => {
  const net = new FakeNet();
  const databases = new MemoryDatabases();
  const fields = { route: "order", metadata: bytes("a secret note"), affinityKey: "a secret cart" };
  const send = (a: DeliveryNode, what: string) =>
    outcome(
      net,
      a.delivery.send("b", "guaranteed", messageTypes.custom, fields, bytes(what), {
        toUnknown: true,
      }),
    );
  const clear = new DeliveryNode(net, "a", { databases });
  assert.equal(await send(clear, "secret one"), undefined);
  assert.match(dump(databases), /secret one/);
  await clear.crash();
  databases.sealer = sealer(1);
  const delivery = { maxAge: "1h" };
  const first = new DeliveryNode(net, "a", { databases, delivery });
  assert.equal(await send(first, "secret two"), undefined);
  await net.host.advance(3_700_000);
  assert.equal(first.delivery.deadLetters(9).count, 2);
  assert.equal(await send(first, "secret three"), undefined);
  assert.doesNotMatch(dump(databases), /secret/);
  await first.crash();
  databases.sealer = sealer(2, 1);
  await new DeliveryNode(net, "a", { databases }).crash();
  databases.sealer = sealer(2);
  const a = new DeliveryNode(net, "a", { databases });
  a.node.hint("b", "b");
  const arrived: ArrivedMessage[] = [];
  const b = new DeliveryNode(net, "b");
  b.answer = (message) => (arrived.push(message), "taken");
  await net.host.until(() => arrived.length === 1);
  const retried = a.delivery.retryDead();
  await net.host.until(() => arrived.length === 3);
  assert.deepEqual((await retried).map(({ ok }) => ok), [true, true]);
  for (const [at, message] of arrived.entries()) {
    assert.equal(text(message.body), ["secret three", "secret one", "secret two"][at]);
    assert.equal(text(message.fields.metadata!), "a secret note");
    assert.equal(message.fields.affinityKey, "a secret cart");
  }
  await a.stop();
  await b.stop();
});

Deno.test("a disk without room for the rewrite still takes messages, and health says so", async () => {
  const net = new FakeNet();
  const databases = new MemoryDatabases();
  const send = (a: DeliveryNode, body: Uint8Array) =>
    outcome(
      net,
      a.delivery.send("b", "guaranteed", messageTypes.custom, {}, body, { toUnknown: true }),
    );
  const clear = new DeliveryNode(net, "a", { databases });
  assert.equal(await send(clear, bytes("secret ".repeat(100_000))), undefined);
  await clear.crash();

  databases.sealer = sealer(1);
  databases.setFreeBytes(databases.reserveBytes() + 1_000_000);
  const short = new DeliveryNode(net, "a", { databases });
  assert.match(short.delivery.health().reason!, /may hold plaintext.*needs \d MB more/);
  assert.equal(await send(short, bytes("secret two")), undefined);
  await short.crash();

  databases.setFreeBytes(undefined);
  const roomy = new DeliveryNode(net, "a", { databases });
  assert.equal(roomy.delivery.health().status, "healthy");
  assert.doesNotMatch(dump(databases), /secret/);
  await roomy.stop();
});
