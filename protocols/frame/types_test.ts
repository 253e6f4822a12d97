import assert from "node:assert/strict";
import {
  messageAliases,
  messageClasses,
  messageClassOf,
  messageTypeName,
  messageTypes,
  resolveMessageType,
} from "./types.ts";

Deno.test("every number is given once, in the class that its name or kind belongs to", () => {
  const numbers = Object.values(messageTypes);
  assert.equal(new Set(numbers).size, numbers.length);
  for (const type of numbers) assert(messageClassOf(type) !== undefined);
  for (const [name, type] of Object.entries(messageTypes)) {
    if (name.startsWith("link.")) assert.equal(type >> 8, messageClasses.link);
    else assert(type >= 0x0100);
  }
});

Deno.test("the numbers on the wire are these", () => {
  assert.deepEqual(
    Object.entries(messageTypes).map(([name, type]) => `${type.toString(16)} ${name}`).join("\n"),
    `1 link.hello
2 link.accept
3 link.refuse
4 link.ping
5 link.pong
6 link.ack
7 link.credit
8 link.reset
9 link.goodbye
a link.fragment
b link.join
10 link.signed
11 link.propose
12 link.confirm
13 link.load
101 consensus.message
102 replication.log
103 transaction.prepare
104 transaction.commit
105 transaction.abort
106 shards.batch
107 shards.status
201 spore.exchange
202 metadata.sync
301 service.call
302 query
303 query.result
304 service.directory
305 service.message
306 certificate.renew
307 node.removals
308 node.upkeep
309 node.members
310 node.views
311 sessions.data
320 topic.feed
3ff custom
401 resource.allocation
402 memory.control
403 memory.chunk
404 memory.check
405 memory.receipt
406 memory.end
501 health.report
502 heartbeat
601 bulk.data
602 relay.dial
603 relay.arrive
604 relay.reach`,
  );
});

Deno.test("names resolve to numbers and back", () => {
  for (const [name, type] of Object.entries(messageTypes)) {
    assert.deepEqual(resolveMessageType(name), { type });
    assert.equal(messageTypeName(type), name);
  }
});

Deno.test("custom names carry the rest as their route", () => {
  assert.deepEqual(resolveMessageType("custom.note"), { type: messageTypes.custom, route: "note" });
  assert.deepEqual(resolveMessageType("custom.a.b"), { type: messageTypes.custom, route: "a.b" });
  assert.equal(messageTypeName(messageTypes.custom, "a.b"), "custom.a.b");
  assert.equal(messageTypeName(messageTypes.custom), "custom");
});

Deno.test("any name may have a route behind a slash", () => {
  const type = messageTypes["consensus.message"];
  assert.deepEqual(resolveMessageType("consensus.message/a/b"), { type, route: "a/b" });
  assert.deepEqual(resolveMessageType("Consensus/a"), { type, route: "a" });
  assert.equal(messageTypeName(type, "a/b"), "consensus.message/a/b");
  assert.deepEqual(resolveMessageType("custom.a/b"), { type: messageTypes.custom, route: "a/b" });
  for (const name of ["query/", "/a", "note/a", "custom/a", "quer/y"]) {
    assert.equal(resolveMessageType(name), undefined, name);
  }
});

Deno.test("the spellings of the older enumerations are aliases", () => {
  assert.deepEqual(resolveMessageType("HeartBeat"), resolveMessageType("Heartbeat"));
  assert.deepEqual(resolveMessageType("QueryRequest"), { type: messageTypes.query });
  assert.deepEqual(resolveMessageType("PrepareTransaction"), {
    type: messageTypes["transaction.prepare"],
  });
  for (const name of Object.values(messageAliases)) assert(name in messageTypes);
});

Deno.test("what is not registered is told apart", () => {
  for (const name of ["", "note", "custom.", "toString", "__proto__", "constructor"]) {
    assert.equal(resolveMessageType(name), undefined);
  }
  assert.equal(messageTypeName(0x0a0b), "0x0a0b");
  assert.equal(messageClassOf(0x0a0b), undefined);
  assert.equal(messageClassOf(0x0601), "bulk");
});
