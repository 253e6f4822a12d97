// Guaranteed messages that cannot be handled, over links in memory and virtual time.
import assert from "node:assert/strict";
import type { ArrivedMessage } from "../../../../core/contracts/messenger.ts";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { messageTypes } from "@mycnet/protocols/frame";
import { bytes, text } from "../../../../tests/doubles/connections.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import {
  book,
  DeliveryNode,
  end,
  MemoryDatabases,
  numbers,
  outbox,
  outcome,
} from "../../../../tests/doubles/delivery.ts";

/** Two nodes of which the first knows the second. */
function pair(delivery: Record<string, unknown> = {}): [FakeNet, DeliveryNode, DeliveryNode] {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a", { delivery });
  a.node.hint("b", "b");
  return [net, a, new DeliveryNode(net, "b", { delivery })];
}

/** A receiver that fails on some texts. */
function failsOn(node: DeliveryNode, bad: () => readonly string[], code?: "invalid_argument") {
  node.answer = ({ body }) => {
    if (!bad().includes(text(body))) return "taken";
    const why = `cannot handle ${text(body)}`;
    return Promise.reject(code === undefined ? new Error(why) : new MycnetError(code, why));
  };
}

/** What a node set aside, in short. */
const aside = ({ delivery }: DeliveryNode) =>
  delivery.deadLetters(100).letters.map(({ direction, node, reason, attempts }) =>
    `${reason} ${direction} ${node} after ${attempts}`
  );

Deno.test("a message that can never be handled is set aside at once, with the reason; the others go on in order", async () => {
  const [net, a, b] = pair();
  let bad = ["2", "3"];
  failsOn(b, () => bad, "invalid_argument");
  for (const it of numbers(1, 5)) await outcome(net, a.send("b", it, "guaranteed"));
  await net.host.until(() => outbox(a) === 0, 1000);
  assert.deepEqual(b.texts.filter((it) => !bad.includes(it)), ["1", "4", "5"]);
  const { count, letters } = b.delivery.deadLetters(10);
  assert.equal(count, 2);
  assert.equal(letters[0].error, "cannot handle 2");
  assert.equal(letters[0].name, "custom.test");
  assert.deepEqual(aside(b), ["invalid from a after 1", "invalid from a after 1"]);
  assert.match(
    b.delivery.health().reason!,
    /2 guaranteed messages were dead-lettered; see `mycnet/,
  );
  // They outlive the node, and are handled when they can be.
  await b.crash();
  const again = new DeliveryNode(net, "b", { databases: b.databases, generation: 2 });
  bad = ["3"];
  failsOn(again, () => bad);
  const retried = await again.delivery.retryDead();
  assert.deepEqual(retried.map(({ ok, error }) => [ok, error]), [
    [true, undefined],
    [false, "cannot handle 3"],
  ]);
  assert.deepEqual(aside(again), ["invalid from a after 2"]);
  assert.equal(again.arrived[0], "again:2");
  assert.equal(await again.delivery.deleteDead(), 1);
  assert.equal(again.delivery.health().status, "healthy");
  await end(net, a, again);
});

Deno.test("a message that fails is set aside after so many attempts, over restarts; what is down for a moment does not count", async () => {
  const [net, a, b] = pair({ attempts: 6 });
  let node = b;
  let calls = 0;
  const answer = ({ body }: ArrivedMessage) => {
    if (text(body) !== "bad") return "taken" as const;
    // Every second failure is that of a database that is down, say.
    if (++calls % 2 === 0) return Promise.reject(new MycnetError("unavailable", "not now"));
    return Promise.reject(new Error("on purpose"));
  };
  b.answer = answer;
  for (const it of ["1", "bad", "2"]) await outcome(net, a.send("b", it, "guaranteed"));
  for (let generation = 2; generation <= 3; generation++) {
    const before = calls;
    await net.host.until(() => calls >= before + 4);
    await node.crash();
    node = new DeliveryNode(net, "b", {
      databases: b.databases,
      generation,
      delivery: { attempts: 6 },
    });
    node.answer = answer;
  }
  await net.host.until(() => outbox(a) === 0, 600_000);
  assert.deepEqual(aside(node), ["failed from a after 6"]);
  assert.equal(calls, 11);
  assert.deepEqual(node.texts.slice(-1), ["2"]);
  await end(net, a, node);
});

Deno.test("what nobody handles makes way, and is handled in order as soon as somebody does", async () => {
  const [net, a, b] = pair({ attempts: 5 });
  let known = ["custom.old"];
  const handled: string[] = [];
  b.answer = ({ fields, body }) => {
    if (!known.includes(`custom.${fields.route}`)) return "unhandled";
    handled.push(text(body));
    return Promise.resolve();
  };
  const send = (route: string, what: string) =>
    outcome(
      net,
      a.delivery.send("b", "guaranteed", messageTypes.custom, { route }, bytes(what), {}),
    );
  await send("new", "n1");
  await send("old", "o1");
  await net.host.advance(500);
  assert.deepEqual(handled, [], "a handler may be registered in a moment");
  await net.host.until(() => handled.length === 1);
  await send("new", "n2");
  await send("old", "o2");
  await net.host.until(() => handled.length === 2, 100);
  assert.deepEqual(aside(b), ["unhandled from a after 0", "unhandled from a after 0"]);
  known = ["custom.old", "custom.new"];
  b.delivery.retryUnhandled();
  await send("new", "n3");
  await net.host.until(() => handled.length === 5);
  assert.deepEqual(handled, ["o1", "o2", "n1", "n2", "n3"]);
  await net.host.until(() => outbox(a) === 0);
  assert.deepEqual(aside(b), []);
  await end(net, a, b);
});

Deno.test("a sender fills its share of the dead letters and no more: then it alone waits", async () => {
  const [net, a, b] = pair({ deadLetterBytes: 10_000 });
  b.answer = ({ from }) =>
    from.id === "a" ? Promise.reject(new MycnetError("invalid_argument", "bad")) : "taken";
  for (let at = 0; at < 6; at++) await outcome(net, a.send("b", "x".repeat(1000), "guaranteed"));
  await net.host.advance(1000);
  assert.equal(b.delivery.deadLetters(10).count, 2);
  assert.equal(outbox(a), 4);
  const c = new DeliveryNode(net, "c");
  c.node.hint("b", "b");
  await outcome(net, c.send("b", "good", "guaranteed"));
  await net.host.until(() => b.texts.includes("good"), 1000);
  await net.host.advance(700_000);
  assert.match(b.delivery.health().reason!, /messages from a are not being handled/);
  assert.match(a.delivery.health().reason!, /messages to b are still pending/);
  await b.delivery.deleteDead();
  await net.host.until(() => outbox(a) === 2, 60_000);
  await end(net, a, b, c);
});

Deno.test("killed again and again, a receiver sets a message aside once, or handles it once", async () => {
  const net = new FakeNet();
  const databases = new MemoryDatabases();
  const a = new DeliveryNode(net, "a");
  a.node.hint("b", "b");
  const start = (generation: number) => {
    const node = new DeliveryNode(net, "b", { databases, generation });
    node.answer = (message) => {
      const what = text(message.body);
      if (Number(what) % 3 === 0) {
        return Promise.reject(new MycnetError("invalid_argument", what));
      }
      message.transaction!((database) => {
        database.exec("CREATE TABLE IF NOT EXISTS book (what TEXT)");
        database.prepare("INSERT INTO book VALUES (?)").run(what);
      });
      return "taken";
    };
    return node;
  };
  let b = start(1);
  for (let round = 0; round < 30; round++) {
    const sends = numbers(round * 10 + 1, round * 10 + 10).map((it) =>
      a.send("b", it, "guaranteed")
    );
    await Promise.all(sends);
    await net.host.advance(round % 7);
    await b.crash();
    b = start(round + 2);
  }
  await net.host.until(() => outbox(a) === 0, 120_000);
  const dead = b.delivery.deadLetters(1000).letters.map(({ error }) => Number(error));
  const all = numbers(1, 300).map(Number);
  assert.deepEqual(dead, all.filter((it) => it % 3 === 0));
  assert.deepEqual(book(databases).map(Number), all.filter((it) => it % 3 !== 0));
  await end(net, a, b);
});

Deno.test("a message is not handled once its time has passed, wherever it waited", async () => {
  const [net, a, b] = pair();
  let busy = true;
  b.answer = () => busy ? "unhandled" : "taken";
  await outcome(net, a.send("b", "late here", "guaranteed", { ttl: "2s" }));
  await net.host.advance(3000);
  busy = false;
  await net.host.until(() => outbox(a) === 0);
  await b.crash();
  await outcome(net, a.send("b", "late there", "guaranteed", { ttl: 1000 }));
  await outcome(net, a.send("b", "in time", "guaranteed"));
  await net.host.advance(5000);
  const again = new DeliveryNode(net, "b", { databases: b.databases, generation: 2 });
  await net.host.until(() => outbox(a) === 0);
  assert.deepEqual([...b.texts, ...again.texts], ["in time"]);
  assert.equal(b.delivery.metrics().guaranteed_expired, 1);
  assert.equal(again.delivery.metrics().guaranteed_expired, 1);
  await end(net, a, again);
});

Deno.test("what waits too long for its receiver is set aside here, and can be sent again or dropped", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a", { delivery: { maxAge: "1h" } });
  a.node.hint("b", "b");
  for (const it of ["1", "2"]) await outcome(net, a.send("b", it, "guaranteed"));
  await outcome(net, a.send("b", "short", "guaranteed", { ttl: "1m" }));
  await net.host.advance(1_900_000);
  await outcome(net, a.send("b", "3", "guaranteed"));
  assert.equal(a.delivery.deadLetters(10).count, 0);
  await net.host.advance(1_900_000);
  assert.deepEqual(aside(a), ["expired to b after 0", "expired to b after 0"]);
  assert.equal(outbox(a), 1);
  assert.equal(a.delivery.metrics().outbox_messages, 1);
  const b = new DeliveryNode(net, "b");
  await net.host.until(() => b.arrived.length === 1);
  assert.deepEqual(await a.delivery.retryDead(), [{ id: 1, ok: true }, { id: 2, ok: true }]);
  await net.host.until(() => outbox(a) === 0);
  assert.deepEqual(b.texts, ["3", "1", "2"]);
  await b.crash();
  for (const it of ["4", "5"]) await outcome(net, a.send("b", it, "guaranteed"));
  assert.equal(await a.delivery.drop("b"), 2);
  assert.deepEqual([outbox(a), a.delivery.waiting()], [0, []]);
  const again = new DeliveryNode(net, "b", { databases: b.databases, generation: 2 });
  await outcome(net, a.send("b", "6", "guaranteed"));
  await net.host.until(() => again.arrived.length === 1);
  assert.deepEqual(again.texts, ["6"]);
  await end(net, a, again);
});

Deno.test("a wall clock that is set makes no message older, while its sender runs and between two starts", async () => {
  const net = new FakeNet();
  const databases = new MemoryDatabases();
  const year = 365 * 86_400_000;
  const first = new DeliveryNode(net, "a", { databases, generation: 1 });
  first.node.hint("b", "b");
  const set = (ms: number) => void (first.node.host.wallTime = () => net.host.wallTime() + ms);
  await outcome(net, first.send("b", "1", "guaranteed"));
  await outcome(net, first.send("b", "useful for an hour", "guaranteed", { ttl: "1h" }));
  set(year);
  await net.host.advance(120_000);
  const b = new DeliveryNode(net, "b");
  await net.host.until(() => b.arrived.length === 2, 120_000);
  await b.crash();
  set(-20 * year);
  await outcome(net, first.send("b", "2", "guaranteed"));
  await first.stop();
  const second = new DeliveryNode(net, "a", { databases, generation: 2 });
  second.node.hint("b", "b");
  await net.host.advance(120_000);
  const again = new DeliveryNode(net, "b", { databases: b.databases, generation: 2 });
  await net.host.until(() => again.arrived.length === 1, 120_000);
  assert.deepEqual([...b.texts, ...again.texts], ["1", "useful for an hour", "2"]);
  await end(net, second, again);
});

Deno.test("the epoch of a leader stays with its message, on the disks of both", async () => {
  const net = new FakeNet();
  const databases = new MemoryDatabases();
  let a = new DeliveryNode(net, "a", { databases, generation: 1 });
  a.node.hint("b", "b");
  const fields = { route: "test", affinityKey: "shard 3", fencingEpoch: 2 ** 53 - 1 };
  for (const level of ["high", "guaranteed"] as const) {
    const { custom } = messageTypes;
    const sent = outcome(net, a.delivery.send("b", level, custom, fields, bytes(level), {}));
    if (level === "guaranteed") assert.equal(await sent, undefined);
  }
  await a.crash();
  a = new DeliveryNode(net, "a", { databases, generation: 2 });
  a.node.hint("b", "b");
  const b = new DeliveryNode(net, "b");
  const seen: unknown[] = [];
  let code: "invalid_argument" | undefined = "invalid_argument";
  b.answer = ({ fields: { route, affinityKey, fencingEpoch } }) => {
    seen.push([route, affinityKey, fencingEpoch]);
    return code === undefined ? "taken" : Promise.reject(new MycnetError(code, "not yet"));
  };
  await net.host.until(() => b.delivery.deadLetters(1).count === 1, 60_000);
  code = undefined;
  assert.equal((await b.delivery.retryDead())[0].ok, true);
  assert.deepEqual(seen, [Object.values(fields), Object.values(fields)]);
  await end(net, a, b);
});

Deno.test("what waited for its handler waits on while that says that it is not ready, and over a full disk", async () => {
  const net = new FakeNet();
  const [a, b] = [
    new DeliveryNode(net, "a"),
    new DeliveryNode(net, "b", { delivery: { attempts: 2 } }),
  ];
  a.node.hint("b", "b");
  b.answer = () => "unhandled";
  for (const it of ["1", "2", "3"]) await outcome(net, a.send("b", it, "guaranteed"));
  await net.host.until(() => b.delivery.deadLetters(9).count === 3, 100_000);
  let tries = 0;
  b.answer = () => {
    tries++;
    return Promise.reject(new MycnetError("unavailable", "my database is not up yet"));
  };
  b.delivery.retryUnhandled();
  await net.host.advance(60_000);
  assert(tries > 5 && tries < 15, `it was tried ${tries} times`);
  assert.deepEqual(b.delivery.deadLetters(9).letters.map(({ reason }) => reason), [
    ...["unhandled", "unhandled", "unhandled"],
  ]);
  const file = b.databases.file();
  const exec = file.exec.bind(file);
  file.exec = (sql) => {
    if (sql === "COMMIT") throw new Error("database or disk is full");
    exec(sql);
  };
  tries = 0;
  b.answer = () => {
    tries++;
    return "taken";
  };
  await net.host.advance(120_000);
  assert(tries > 1 && tries < 10, `it was handled ${tries} times`);
  file.exec = exec;
  b.arrived.length = 0;
  await net.host.until(() => b.delivery.deadLetters(9).count === 0, 120_000);
  assert.deepEqual(b.texts, ["1", "2", "3"]);
  await end(net, a, b);
});

Deno.test("a dead letter that two have tried again at once is handled once", async () => {
  const net = new FakeNet();
  const [a, b] = [new DeliveryNode(net, "a"), new DeliveryNode(net, "b")];
  a.node.hint("b", "b");
  b.answer = () => Promise.reject(new MycnetError("invalid_argument", "a bug"));
  await outcome(net, a.send("b", "pay", "guaranteed"));
  await net.host.until(() => b.delivery.deadLetters(9).count === 1);
  b.answer = async () => await net.host.sleep(10);
  b.arrived.length = 0;
  const both = Promise.all([b.delivery.retryDead([1]), b.delivery.retryDead([1])]);
  await outcome(net, both);
  assert.deepEqual((await both).map(([{ ok }]) => ok), [true, false]);
  assert.deepEqual(b.texts, ["pay"]);
  await end(net, a, b);
});
