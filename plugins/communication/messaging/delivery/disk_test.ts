// Disks that are full and databases that are old copies.
import assert from "node:assert/strict";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { text } from "../../../../tests/doubles/connections.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import {
  book,
  DeliveryNode,
  end,
  hasCode,
  MemoryDatabases,
  numbers,
  outbox,
  outcome,
} from "../../../../tests/doubles/delivery.ts";

Deno.test("a disk that cannot be written fails what was not promised, and what was taken comes again", async () => {
  const net = new FakeNet();
  const [a, b] = [new DeliveryNode(net, "a"), new DeliveryNode(net, "b")];
  a.node.hint("b", "b");
  await outcome(net, a.send("b", "0", "guaranteed"));
  await net.host.until(() => outbox(a) === 0);
  // A page more than there is: what does not fit fails as a full disk does.
  const full = (node: DeliveryNode) => {
    const file = node.databases.file();
    const pages = file.prepare("PRAGMA page_count").get()!.page_count;
    file.exec(`PRAGMA max_page_count = ${pages}`);
    return () => file.exec("PRAGMA max_page_count = 1000000");
  };
  const room = full(a);
  const sends = numbers(1, 2000).map((it) => a.send("b", it.padEnd(100), "guaranteed"));
  const results = await Promise.allSettled(sends);
  assert(results.some(({ status }) => status === "rejected"));
  for (const it of results) if (it.status === "rejected") hasCode(it.reason, "unavailable");
  hasCode(await outcome(net, a.send("b", "x".repeat(1e6), "guaranteed")), "unavailable");
  assert.match(a.delivery.health().reason!, /could not be written/);
  room();
  await outcome(net, a.send("b", "after", "guaranteed"));
  await net.host.until(() => b.texts.includes("after"), 60_000);
  assert.equal(a.delivery.health().status, "healthy");
  const kept = results.filter(({ status }) => status === "fulfilled").length;
  assert.equal(b.arrived.length, 2 + kept, "what was refused was sent");
  // And at the receiver: what it could not note is not acknowledged, and comes again.
  let refuse = true;
  b.answer = (message) => {
    try {
      message.transaction!((database) => {
        database.exec("CREATE TABLE IF NOT EXISTS book (what TEXT)");
        if (refuse) database.prepare("INSERT INTO book VALUES (?)").run("x".repeat(100_000));
        database.prepare("INSERT INTO book VALUES (?)").run(text(message.body));
      });
    } catch (error) {
      return Promise.reject(error);
    }
    return "taken";
  };
  const roomAtB = full(b);
  for (const it of ["p", "q"]) await outcome(net, a.send("b", it, "guaranteed"));
  await net.host.advance(500);
  refuse = false;
  roomAtB();
  await net.host.until(() => outbox(a) === 0, 120_000);
  assert.deepEqual(book(b.databases), ["p", "q"]);
  await end(net, a, b);
});

Deno.test("a link that breaks while a message is being written costs nothing", async () => {
  const net = new FakeNet();
  const [a, b] = [new DeliveryNode(net, "a"), new DeliveryNode(net, "b")];
  a.node.hint("b", "b");
  await outcome(net, a.send("b", "0", "guaranteed"));
  const file = a.databases.file();
  const exec = file.exec.bind(file);
  // The commit after a slow one is put off.
  file.exec = (sql) => (exec(sql), sql === "COMMIT" ? net.host.spend(100) : undefined);
  await net.host.until(() => outbox(a) === 0);
  const kept = a.send("b", "1", "guaranteed");
  net.open[0].dialer.cut();
  await net.host.barrier();
  assert(file.isTransaction, "it was written before the link broke");
  assert.equal(await outcome(net, kept), undefined);
  await outcome(net, a.send("b", "2", "guaranteed"));
  await net.host.until(() => b.texts.includes("2"));
  assert.deepEqual(b.texts, ["0", "1", "2"]);
  await end(net, a, b);
});

Deno.test("a database that cannot be opened at the start is opened when it can, and what it holds is sent", async () => {
  const net = new FakeNet();
  const ofA = new MemoryDatabases();
  const first = new DeliveryNode(net, "a", { databases: ofA });
  first.node.hint("b", "b");
  await outcome(net, first.send("b", "1", "guaranteed"));
  await first.crash();
  const open = ofA.open.bind(ofA);
  ofA.open = () => {
    throw new MycnetError("unavailable", "/state/delivery.db cannot be used: the disk is full");
  };
  const [a, b] = [new DeliveryNode(net, "a", { databases: ofA }), new DeliveryNode(net, "b")];
  a.node.hint("b", "b");
  hasCode(await outcome(net, a.send("b", "2", "guaranteed")), "unavailable");
  await net.host.advance(60_000);
  assert.match(a.delivery.health().reason!, /delivery\.db/);
  assert.equal(a.node.host.lines.filter(({ level }) => level === "error").length, 1);
  ofA.open = open;
  await net.host.until(() => b.texts.includes("1"));
  assert.equal(a.delivery.health().status, "healthy");
  await end(net, a, b);
});

Deno.test("a disk that does not let go of what was acknowledged is asked again, now and then", async () => {
  const net = new FakeNet();
  const [a, b] = [new DeliveryNode(net, "a"), new DeliveryNode(net, "b")];
  a.node.hint("b", "b");
  await outcome(net, a.send("b", "0", "guaranteed"));
  await net.host.until(() => outbox(a) === 0);
  const file = a.databases.file();
  file.exec("CREATE TRIGGER full BEFORE DELETE ON outbox BEGIN SELECT RAISE(ABORT, 'full'); END");
  await outcome(net, a.send("b", "1", "guaranteed"));
  await net.host.advance(10_000);
  assert.equal(outbox(a), 1);
  const told = a.node.host.lines.filter(({ fields }) => fields.error === "full").length;
  assert(told >= 5 && told <= 12, `it was tried ${told} times`);
  file.exec("DROP TRIGGER full");
  await net.host.until(() => outbox(a) === 0);
  assert.deepEqual(b.texts, ["0", "1"]);
  await end(net, a, b);
});

Deno.test("what a disk does not give for a while is sent when it does, and lost by no other link", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a");
  const texts = numbers(1, 1500);
  await outcome(net, Promise.all(texts.map((it) => a.send("b", it, "guaranteed"))));
  const ofB = new MemoryDatabases();
  const first = new DeliveryNode(net, "b", { databases: ofB });
  const file = a.databases.file();
  file.exec("ALTER TABLE outbox RENAME TO unreadable");
  a.node.hint("b", "b");
  // What was in memory goes out; there is nothing then that an answer could come to.
  await net.host.until(() => first.texts.length === 1024);
  await net.host.advance(5000);
  const [waiting] = a.delivery.waiting();
  assert.equal(waiting?.messages, 476);
  await first.crash();
  await net.host.advance(5000);
  const second = new DeliveryNode(net, "b", { databases: ofB, generation: 2 });
  file.exec("ALTER TABLE unreadable RENAME TO outbox");
  await outcome(net, a.send("b", "after", "guaranteed"));
  await net.host.until(() => second.texts.includes("after"));
  assert.deepEqual([...first.texts, ...second.texts], [...texts, "after"]);
  await net.host.until(() => outbox(a) === 0);
  await end(net, a, second);
});

Deno.test("a receiver that cannot read how far it was keeps the link, and takes nothing until it can", async () => {
  const net = new FakeNet();
  const [a, b] = [new DeliveryNode(net, "a"), new DeliveryNode(net, "b")];
  b.node.hint("a", "a");
  await outcome(net, b.send("a", "opens the database", "guaranteed"));
  await net.host.until(() => a.texts.length === 1);
  const file = b.databases.file();
  file.exec("ALTER TABLE inbox RENAME TO unreadable");
  await outcome(net, a.send("b", "1", "guaranteed"));
  await net.host.advance(5000);
  assert.equal(net.wires.length, 1, "a link was given up");
  assert.deepEqual(b.texts, []);
  assert.equal(await outcome(net, a.send("b", "high")), undefined);
  file.exec("ALTER TABLE unreadable RENAME TO inbox");
  await net.host.until(() => b.texts.includes("1"), 120_000);
  assert.deepEqual(b.texts, ["high", "1"]);
  await end(net, a, b);
});

Deno.test("a sender whose database was put back from a copy loses nothing that it is given then", async () => {
  const net = new FakeNet();
  const b = new DeliveryNode(net, "b");
  const databases = new MemoryDatabases();
  const start = (generation: number, linked: boolean) => {
    const node = new DeliveryNode(net, "a", { databases, generation });
    if (linked) node.node.hint("b", "b");
    return node;
  };
  const first = start(1, true);
  for (const it of numbers(1, 20)) await outcome(net, first.send("b", it, "guaranteed"));
  await net.host.until(() => outbox(first) === 0);
  await first.crash();
  // What a backup of an early moment says.
  databases.file().exec("UPDATE outgoing SET next = 4");
  const alone = start(2, false);
  for (const it of numbers(21, 50)) await outcome(net, alone.send("b", it, "guaranteed"));
  await alone.crash();
  const last = start(3, true);
  for (const it of numbers(51, 60)) await outcome(net, last.send("b", it, "guaranteed"));
  await net.host.until(() => outbox(last) === 0, 60_000);
  assert.deepEqual(b.texts, numbers(1, 60));
  await end(net, last, b);
});

Deno.test("a copy that holds what arrived long ago sends none of it again, and goes on behind it", async () => {
  const net = new FakeNet();
  const b = new DeliveryNode(net, "b");
  const databases = new MemoryDatabases();
  const first = new DeliveryNode(net, "a", { databases });
  for (const it of numbers(1, 5)) await outcome(net, first.send("b", it, "guaranteed"));
  const file = databases.file();
  file.exec("CREATE TABLE copy AS SELECT * FROM outbox WHERE sequence < 4");
  first.node.hint("b", "b");
  await net.host.until(() => outbox(first) === 0);
  await first.crash();
  file.exec("INSERT INTO outbox SELECT * FROM copy; UPDATE outgoing SET next = 4");
  const second = new DeliveryNode(net, "a", { databases, generation: 2 });
  for (const it of ["new 4", "new 5"]) await outcome(net, second.send("b", it, "guaranteed"));
  second.node.hint("b", "b");
  await net.host.until(() => outbox(second) === 0, 60_000);
  assert.deepEqual(b.arrived, [...numbers(1, 5), "new 4", "new 5"]);
  await end(net, second, b);
});

Deno.test("what a database of the schema before holds is sent, and counts as written now", async () => {
  const net = new FakeNet();
  const ofA = new MemoryDatabases();
  const first = new DeliveryNode(net, "a", { databases: ofA });
  await outcome(net, first.send("b", "1", "guaranteed"));
  await first.crash();
  ofA.file().exec(`ALTER TABLE outbox DROP COLUMN at; ALTER TABLE outbox DROP COLUMN ttl;
    ALTER TABLE outbox DROP COLUMN affinity; ALTER TABLE outbox DROP COLUMN fencing;
    ALTER TABLE outbox DROP COLUMN epoch; ALTER TABLE outbox DROP COLUMN seal;
    INSERT INTO meta VALUES ('epoch', x'0102030405060708');
    ALTER TABLE inbox DROP COLUMN failures; DROP TABLE dead; PRAGMA user_version = 1`);
  const a = new DeliveryNode(net, "a", { databases: ofA });
  await net.host.advance(120_000);
  assert.equal(a.delivery.deadLetters(1).count, 0, "it is not too old");
  a.node.hint("b", "b");
  const b = new DeliveryNode(net, "b");
  await net.host.until(() => b.texts.includes("1"));
  await end(net, a, b);
});

/** Has every commit of a node fail, as on a full disk, until what it returns is called. */
function failCommits(node: DeliveryNode): () => void {
  const file = node.databases.file();
  const exec = file.exec.bind(file);
  file.exec = (sql) => {
    if (sql === "COMMIT") throw new Error("database or disk is full");
    exec(sql);
  };
  return () => void (file.exec = exec);
}

Deno.test("what expires while the disk is full is neither gone nor forgotten", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a", { delivery: { maxAge: "1h" } });
  a.node.hint("b", "b");
  for (const it of ["1", "2"]) await outcome(net, a.send("b", it, "guaranteed"));
  await net.host.advance(3_590_000);
  const repair = failCommits(a);
  await net.host.advance(120_000);
  assert.equal(a.delivery.deadLetters(9).count, 0);
  repair();
  const b = new DeliveryNode(net, "b");
  await outcome(net, a.send("b", "3", "guaranteed"));
  await net.host.until(() => b.texts.includes("3"), 120_000);
  assert.deepEqual(b.texts, ["1", "2", "3"]);
  await net.host.until(() => outbox(a) === 0);
  await end(net, a, b);
});

Deno.test("senders that wait for room hear of a full disk, too", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a", { delivery: { outbox: { rows: 10 } } });
  const b = new DeliveryNode(net, "b");
  a.node.hint("b", "b");
  await outcome(net, a.send("b", "first", "guaranteed"));
  await net.host.until(() => outbox(a) === 0);
  const repair = failCommits(a);
  const sends = numbers(1, 15).map((it) => outcome(net, a.send("b", it, "guaranteed")));
  for (const error of await Promise.all(sends)) hasCode(error, "unavailable");
  repair();
  assert.equal(await outcome(net, a.send("b", "last", "guaranteed")), undefined);
  await net.host.until(() => b.texts.includes("last"));
  await end(net, a, b);
});

Deno.test("a message that is sent in a transaction that fails is not kept, and its sender hears of it", async () => {
  const net = new FakeNet();
  const [a, b, c] = ["a", "b", "c"].map((id) => new DeliveryNode(net, id));
  a.node.hint("b", "b");
  b.node.hint("c", "c");
  const fates: unknown[] = [];
  b.answer = ({ transaction }) => {
    const first = fates.length === 0;
    try {
      transaction!(() => {
        fates.push("asked");
        b.send("c", "follow-up", "guaranteed", { toUnknown: true })
          .then(() => fates.push("kept"), ({ code }) => fates.push(code));
        if (first) throw new MycnetError("unavailable", "not now");
      });
      return "taken";
    } catch (error) {
      return Promise.reject(error);
    }
  };
  await outcome(net, a.send("b", "order", "guaranteed"));
  await net.host.until(() => c.arrived.length === 1, 60_000);
  assert.deepEqual(fates, ["asked", "aborted", "asked", "kept"]);
  await net.host.until(() => outbox(b) === 0);
  await end(net, a, b, c);
});

Deno.test("below the reserve, messages flow but do not pile up", async () => {
  const net = new FakeNet();
  const a = new DeliveryNode(net, "a");
  const b = new DeliveryNode(net, "b");
  a.node.hint("b", "b");
  Object.assign(a.databases, { freeBytes: () => 1e6, reserveBytes: () => 2e6 });
  const send = () => a.send("b", "x".repeat(100_000), "guaranteed");
  for (const expected of [2, 4]) {
    const accepted = Promise.all([send(), send()]);
    await assert.rejects(send(), { details: { reason: "disk_short" } });
    await outcome(net, accepted);
    await net.host.until(() => outbox(a) === 0);
    assert.equal(b.arrived.length, expected);
  }
});
