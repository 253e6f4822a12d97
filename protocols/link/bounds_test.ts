import assert from "node:assert/strict";
import { writeU32 } from "../frame/format.ts";
import { kind, noFields } from "../frame/prefix.ts";
import { messageTypes } from "../frame/types.ts";
import type { LinkMachine } from "./machine.ts";
import { bytes, control, forged, Pair } from "../../tests/doubles/protocols/link.ts";
import { LinkError } from "./types.ts";

const call = messageTypes["service.call"];
const none = new Uint8Array(0);

const code = (expected: string) => (error: unknown) =>
  error instanceof LinkError && error.code === expected;

Deno.test("exchanges are bounded by the smaller of what both accept", () => {
  const pair = Pair.up({ limits: { maxExchanges: 5 } }, { limits: { maxExchanges: 3 } });
  const open = (machine: LinkMachine) => machine.streams.open(call, noFields, none, false, 0);
  const streams = [1, 2, 3].map(() => open(pair.dialer));
  assert.throws(() => open(pair.dialer), code("overloaded"));
  assert.equal([1, 2, 3].map(() => open(pair.acceptor)).length, 3);
  assert.throws(() => open(pair.acceptor), code("overloaded"));
  pair.flush();
  pair.acceptor.streams.respond(streams[0]!, noFields, none);
  assert.throws(() => open(pair.dialer), code("overloaded"));
  pair.flush();
  open(pair.dialer);
});

Deno.test("a peer that opens more than it may is reset as overloaded, and its others go on", () => {
  const pair = Pair.up({}, { limits: { maxExchanges: 2 } });
  for (const stream of [101, 103, 105]) pair.acceptor.handleBytes(forged(kind.request, stream), 0);
  assert.deepEqual(pair.acceptorEvents.take().map(([name, stream]) => [name, stream]), [
    ["request", 101],
    ["request", 103],
  ]);
  assert.equal(pair.acceptor.streams.size, 2);
  assert.equal(pair.acceptor.state, "up");
  const output = pair.acceptor.takeOutput()!;
  assert.equal(output[7], messageTypes["link.reset"]);
});

Deno.test("what no honest peer sends ends the link and names the reason", () => {
  const u32 = (...values: number[]) => {
    const payload = new Uint8Array(4 * values.length);
    values.forEach((value, i) => writeU32(payload, 4 * i, value));
    return payload;
  };
  const wrongVersion = forged(kind.message, 0);
  wrongVersion[4] = 2;
  const cases: [Uint8Array, RegExp][] = [
    [forged(kind.message, 5), /a message on stream 5/],
    [forged(kind.request, 0), /stream 0, an id that the peer may not use/],
    [forged(kind.request, 4), /stream 4, an id that the peer may not use/],
    [
      new Uint8Array([...forged(kind.request, 9), ...forged(kind.request, 9)]),
      /9, which is in use/,
    ],
    [new Uint8Array([...forged(kind.request, 9), ...forged(kind.response, 9)]), /a response on/],
    [forged(6, 0), /unknown kind 6/],
    [wrongVersion, /wire protocol version 2/],
    [control("link.hello", none), /link\.hello frame after the handshake/],
    [control("link.hello", none), /link\.hello frame/],
    [control("link.ping", u32().subarray(0, 3)), /ping frame that is too short/],
    [control("link.pong", none), /pong frame that is too short/],
    [control("link.credit", u32(1)), /credit frame that is too short/],
    [control("link.reset", u32(1)), /reset frame that is too short/],
    [control("link.goodbye", none), /malformed goodbye/],
    [control("link.goodbye", new Uint8Array([0x80])), /goodbye frame without a code/],
    [bytes("garbage and more"), /looks like text/],
  ];
  for (const [sent, message] of cases) {
    const pair = Pair.up();
    pair.acceptor.handleBytes(sent, 0);
    const reason = pair.acceptorEvents.closedBecause;
    assert.deepEqual([reason?.kind, reason?.code, reason?.by], ["protocol", "protocol", "us"]);
    assert.match(reason!.message, message);
    pair.flush();
    assert.deepEqual(pair.dialerEvents.take(), [
      ["goodbye", "protocol", reason!.message],
      ["closed", "goodbye", "protocol", "peer"],
    ]);
  }
});

Deno.test("kinds and control frames of a newer minor version are passed over", () => {
  const pair = Pair.up();
  const newKind = forged(9, 0);
  newKind[5] = 2;
  const newControl = control("link.hello", none);
  newControl[5] = 2;
  newControl[7] = 0x42;
  pair.acceptor.handleBytes(new Uint8Array([...newKind, ...newControl]), 0);
  pair.acceptor.handleBytes(forged(kind.message, 0, bytes("after")), 0);
  assert.deepEqual(pair.acceptorEvents.take(), [["message", call, "after"]]);
});

Deno.test("commands fail before the link is up and after it is over", () => {
  const pair = new Pair();
  assert.throws(() => pair.dialer.streams.send(call, noFields, none), code("closed"));
  assert.throws(() => pair.dialer.streams.open(call, noFields, none, false, 0), code("closed"));
  pair.flush();
  pair.dialer.close("leaving", "");
  assert.throws(() => pair.dialer.streams.send(call, noFields, none), code("closed"));
  assert.throws(() => pair.dialer.streams.open(call, noFields, none, false, 0), code("closed"));
});

Deno.test("a command that fails changes nothing", () => {
  const pair = Pair.up({}, { limits: { maxFrameBytes: 2000 } });
  const big = new Uint8Array(2000);
  assert.throws(() => pair.dialer.streams.send(call, noFields, big), code("too_large"));
  assert.throws(() => pair.dialer.streams.open(call, noFields, big, false, 0), code("too_large"));
  assert.throws(() => pair.dialer.streams.send(call, { hopLimit: -1 }, none), code("invalid"));
  assert.throws(() => pair.dialer.streams.send(3, noFields, none), code("invalid"));
  assert.throws(
    () => pair.dialer.streams.open(call, { priority: "x" as "low" }, none, false, 0),
    code("invalid"),
  );
  assert.deepEqual([pair.dialer.outputBytes, pair.dialer.streams.size], [0, 0]);
  const stream = pair.acceptor.streams.open(call, noFields, none, false, 0);
  pair.flush();
  assert.throws(() => pair.dialer.streams.respond(stream, noFields, big), code("too_large"));
  pair.dialer.streams.fail(stream, noFields, bytes("the answer is too large"));
  pair.flush();
  assert.deepEqual(pair.acceptorEvents.take(), [["failure", stream, "the answer is too large"]]);
});

Deno.test("a lane without room says so, and tells streams that waited when there is some", () => {
  const pair = Pair.up({ limits: { outputHighWaterBytes: 8000 } });
  const stream = pair.dialer.streams.open(call, noFields, none, true, 0);
  assert.equal(pair.dialer.streams.item(stream, new Uint8Array(500)), true);
  assert.equal(pair.dialer.streams.item(stream, new Uint8Array(500)), false);
  assert(!pair.dialer.streams.hasRoom("normal"));
  assert(pair.dialer.streams.hasRoom("low") && !pair.dialer.streams.full);
  assert.equal(pair.dialer.streams.item(stream, new Uint8Array(10)), false, "queued nevertheless");
  const output = pair.dialer.takeOutput()!;
  assert.deepEqual(pair.dialerEvents.take(), []);
  pair.dialer.giveBack(output);
  assert.deepEqual(pair.dialerEvents.take(), [["writable", stream]]);
  assert(pair.dialer.streams.hasRoom("normal"));
});

Deno.test("a link that one priority has filled has room for the others, up to its limit", () => {
  const limits = { maxFrameBytes: 5000, outputHighWaterBytes: 4000, maxOutputBytes: 14_000 };
  const { streams } = Pair.up({ limits }, { limits }).dialer;
  streams.send(call, { priority: "low" }, new Uint8Array(4900));
  assert(streams.full && !streams.hasRoom("low") && streams.hasRoom("normal"));
  streams.send(call, noFields, new Uint8Array(4900));
  assert(!streams.hasRoom("high"), "another frame of the largest size would not fit");
});

Deno.test("when a stream that waited fills the link again, the others wait on, and go first", () => {
  const pair = Pair.up({ limits: { outputHighWaterBytes: 1000 } });
  const streams = [1, 2, 3].map(() => pair.dialer.streams.open(call, noFields, none, true, 0));
  const big = new Uint8Array(1500);
  pair.dialerEvents.hook = ([name, stream]) => {
    if (name === "writable") pair.dialer.streams.item(stream as number, big);
  };
  for (const stream of streams) assert.equal(pair.dialer.streams.item(stream, big), false);
  const turns = [1, 2, 3, 4].map(() => {
    pair.dialer.giveBack(pair.dialer.takeOutput()!);
    return pair.dialerEvents.take().map(([, stream]) => stream);
  });
  assert.deepEqual(turns, [[1], [3], [5], [1]]);
});

Deno.test("credit without measure lets a sender go on, and lets no more wait than without", () => {
  const limits = { maxFrameBytes: 2048, outputHighWaterBytes: 8 * 4096 };
  const pair = Pair.up({ limits }, { limits });
  const stream = pair.dialer.streams.open(call, noFields, none, true, 0);
  const grant = new Uint8Array(8);
  writeU32(grant, 0, stream);
  writeU32(grant, 4, 0xffff_ffff);
  const credit = control("link.credit", grant);
  const unknown = control("link.credit", new Uint8Array(8).fill(0xff));
  for (let i = 0; i < 100; i++) {
    pair.dialer.handleBytes(credit, pair.nowMs);
    pair.dialer.handleBytes(unknown, pair.nowMs);
  }
  // The sum overflows nothing: the credit stays, and is worth what it is.
  let sent = 0;
  while (pair.dialer.streams.item(stream, new Uint8Array(1000))) sent++;
  assert(sent >= 3 && sent <= 4, `${sent} items until the lane has no room`);
  for (let i = 0; i < 400; i++) {
    pair.dialer.giveBack(pair.dialer.takeOutput()!);
    assert.deepEqual(pair.dialerEvents.take(), [["writable", stream]]);
    while (pair.dialer.streams.item(stream, new Uint8Array(1000)));
    assert(pair.dialer.outputBytes <= 6000, `${pair.dialer.outputBytes} bytes wait`);
  }
  assert.equal(pair.dialer.state, "up");
});

Deno.test("output is bounded against users that do not wait and peers that do not read", () => {
  const limits = { maxFrameBytes: 2048, outputHighWaterBytes: 4096, maxOutputBytes: 10_000 };
  const pair = Pair.up({ limits }, { limits });
  const body = new Uint8Array(1000);
  assert.throws(() => {
    for (let i = 0; i < 100; i++) pair.dialer.streams.send(call, noFields, body);
  }, code("overloaded"));
  assert(pair.dialer.outputBytes <= 11_000);
  assert.equal(pair.dialer.state, "up");
  // The acceptor answers, and nobody takes its answers.
  for (let stream = 1; stream < 99 && pair.acceptor.state === "up"; stream += 2) {
    pair.acceptor.handleBytes(forged(kind.request, stream), 0);
    pair.acceptor.streams.respond(stream, noFields, body);
  }
  assert.equal(pair.acceptorEvents.closedBecause?.kind, "unhealthy");
  assert.match(pair.acceptorEvents.closedBecause!.message, /the peer is not reading/);
  assert(pair.acceptor.outputBytes <= 12_000);
});

Deno.test("a flood of pings that reads no pongs gets few of them", () => {
  const pair = Pair.up();
  pair.advance(0);
  for (let i = 0; i < 1000; i++) {
    pair.acceptor.handleBytes(control("link.ping", new Uint8Array(4)), 0);
  }
  assert(pair.acceptor.outputBytes <= 16 * 16);
});

Deno.test("the bytes of ping, credit and reset are these", () => {
  const pair = Pair.up({}, { limits: { streamWindowBytes: 8 } });
  pair.acceptor.handleTimer(pair.acceptor.nextTimerMs!);
  assert.equal(pair.acceptor.takeOutput()!.toHex(), "4d59434e01010004" + "00000004" + "00000001");
  const stream = pair.dialer.streams.open(call, noFields, none, true, 0);
  pair.dialer.streams.item(stream, new Uint8Array(8));
  pair.flush();
  pair.acceptor.streams.grant(stream, 8);
  pair.acceptor.streams.reset(stream, "overloaded", "no");
  assert.equal(
    pair.acceptor.takeOutput()!.toHex(),
    "4d59434e01010007" + "00000008" + "00000001" + "00000008" +
      "4d59434e01010008" + "00000007" + "00000001" + "03" + "6e6f",
  );
});

Deno.test("the bytes of accept, goodbye and refuse are these", () => {
  const pair = new Pair();
  pair.acceptor.takeOutput();
  pair.carry(pair.dialer, pair.acceptor);
  const accept = pair.acceptor.takeOutput()!.toHex();
  assert.equal(accept.slice(0, 24), "4d59434e01010002" + "00000074");
  assert.equal(accept.slice(24, 24 + 28), "82" + "aa7472616e736372697074" + "c420");
  assert.equal(
    accept.slice(24 + 28 + 64),
    "a7696e466f726365" + "83" +
      "aa656e6372797074696f6e" + "a87374616e64617264" +
      "ab636f6d7072657373696f6e" + "a46e6f6e65" +
      "ab72656c696162696c697479" + "ab626573742d6566666f7274",
  );
  const reason = "82" + "a4636f6465" + "a469646c65" + "a76d657373616765" + "a26e6f";
  const up = Pair.up();
  up.dialer.goodbye("idle", "no", 0);
  assert.equal(up.dialer.takeOutput()!.toHex(), "4d59434e01010009" + "00000016" + reason);
  const refusing = new Pair({}, { admit: () => ({ code: "full", message: "no" }) });
  refusing.acceptor.takeOutput();
  refusing.carry(refusing.dialer, refusing.acceptor);
  assert.equal(
    refusing.acceptor.takeOutput()!.toHex(),
    "4d59434e01010003" + "00000016" + reason.replace("69646c65", "66756c6c"),
  );
});

Deno.test("what is said with a reset or a goodbye is cut at 500 characters", () => {
  const pair = Pair.up();
  const stream = pair.dialer.streams.open(call, noFields, none, false, 0);
  pair.flush();
  pair.acceptor.streams.reset(stream, "internal", "x".repeat(10_000));
  pair.acceptor.goodbye("leaving", "y".repeat(10_000), pair.nowMs);
  pair.flush();
  const said = pair.dialerEvents.take().flat().filter((it) => /^[xy]+…?$/.test(String(it)));
  assert.deepEqual([...new Set(said)], [`${"x".repeat(499)}…`, `${"y".repeat(499)}…`]);
});

Deno.test("requests that are not answered hold a bounded number of bytes; one is always taken", () => {
  const pair = Pair.up({}, { limits: { maxRequestBytes: 1000 } });
  const ask = (size: number) => {
    const stream = pair.dialer.streams.open(
      call,
      noFields,
      new Uint8Array(size),
      false,
      pair.nowMs,
    );
    pair.flush();
    return stream;
  };
  const first = ask(5000);
  assert.equal(pair.dialerEvents.take().length, 0);
  const second = ask(10);
  assert.deepEqual(pair.dialerEvents.take(), [
    ["reset", second, "overloaded", "5000 bytes of requests are in flight"],
  ]);
  pair.acceptor.streams.respond(first, noFields, new Uint8Array(0));
  ask(990);
  ask(10);
  pair.flush();
  assert.deepEqual(pair.dialerEvents.take().map(([event]) => event), ["response"]);
});
