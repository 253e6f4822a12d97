import assert from "node:assert/strict";
import fc from "fast-check";
import { decodeDnsAnswer, type DnsQuestion, encodeDnsQuestion } from "./message.ts";
import { isDnsName } from "./resolver.ts";

const question: DnsQuestion = { id: 0x1234, name: "_a._tcp.x.", type: "SRV" };

/** An answer with one SRV record and, unasked, the address of its host. */
const answer = (() => {
  const asked = encodeDnsQuestion(question).subarray(12, -11);
  const srv = [192, 12, 0, 33, 0, 1, 0, 0, 0, 30, 0, 10, 0, 1, 0, 2, 27, 88, 1, 78, 192, 20];
  const host = [
    1,
    110,
    192,
    20,
    0,
    28,
    0,
    1,
    0,
    0,
    0,
    5,
    0,
    16,
    32,
    1,
    13,
    184,
    ...Array(11).fill(0),
    7,
  ];
  return Uint8Array.from([
    0x12,
    0x34,
    0x81,
    0x80,
    0,
    1,
    0,
    1,
    0,
    0,
    0,
    1,
    ...asked,
    ...srv,
    ...host,
  ]);
})();

Deno.test("an answer gives its records, the names within it put together", () => {
  assert.deepEqual(decodeDnsAnswer(answer, question), {
    code: 0,
    truncated: false,
    answers: [
      {
        name: "_a._tcp.x",
        ttl: 30,
        type: "SRV",
        priority: 1,
        weight: 2,
        port: 7000,
        target: "n.x",
      },
    ],
    additional: [{ name: "n.x", ttl: 5, type: "AAAA", address: "2001:db8::7" }],
  });
});

Deno.test("a response that is cut within a record still says that it is truncated", () => {
  const cut = answer.slice(0, -5);
  assert.equal(decodeDnsAnswer(cut, question), undefined);
  cut[2] |= 2;
  assert.equal(decodeDnsAnswer(cut, question)?.truncated, true);
});

Deno.test("whatever arrives is an answer or nothing, and never throws", () => {
  const spoilt = fc.array(fc.tuple(fc.nat(answer.length - 1), fc.nat(255)), { maxLength: 4 });
  fc.assert(fc.property(spoilt, fc.nat(answer.length), (changes, length) => {
    const bytes = answer.slice(0, length);
    for (const [at, byte] of changes) if (at < length) bytes[at] = byte;
    decodeDnsAnswer(bytes, question);
  }));
  fc.assert(fc.property(fc.uint8Array({ maxLength: 100 }), (bytes) => {
    decodeDnsAnswer(Uint8Array.from([...answer.subarray(0, 27), ...bytes]), question);
  }));
});

Deno.test("names are told from what cannot be one", () => {
  const good = ["a", "a.", "_mycnet._tcp.nodes.svc.cluster.local", "1.b-c"];
  const bad = [
    "",
    ".",
    "a..b",
    "-a",
    "a b",
    "http://a",
    "a:1",
    "ä",
    "a".repeat(64),
    "a.".repeat(200),
  ];
  assert.deepEqual(good.filter((it) => !isDnsName(it)), []);
  assert.deepEqual(bad.filter((it) => isDnsName(it)), []);
});
