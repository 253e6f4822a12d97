import assert from "node:assert/strict";
import { kind, noFields } from "../frame/prefix.ts";
import { messageTypes } from "../frame/types.ts";
import { bytes, forged, Pair } from "../../tests/doubles/protocols/link.ts";
import { LinkError } from "./types.ts";

const call = messageTypes["service.call"];
const none = new Uint8Array(0);

const overloaded = (error: unknown) =>
  error instanceof LinkError && error.code === "overloaded" &&
  /^maxStreams: 3 /.test(error.message);

Deno.test("uploads are bounded by the smaller of what both accept, requests beside them are not", () => {
  const pair = Pair.up({ limits: { maxStreams: 5 } }, { limits: { maxStreams: 3 } });
  const upload = () => pair.dialer.streams.open(call, noFields, none, true, 0);
  const streams = [1, 2, 3].map(upload);
  assert.throws(upload, overloaded);
  for (let i = 0; i < 50; i++) pair.dialer.streams.open(call, noFields, none, false, 0);
  pair.flush();
  // The other direction of opening has its own.
  for (let i = 0; i < 3; i++) pair.acceptor.streams.open(call, noFields, none, true, 0);
  pair.acceptor.streams.respond(streams[1]!, noFields, none);
  assert.throws(upload, overloaded);
  pair.flush();
  upload();
  assert.throws(upload, overloaded);
});

Deno.test("a request that expects items counts as a stream before anything of it is sent", () => {
  const pair = Pair.up({ limits: { maxStreams: 3 } });
  const ask = () => pair.dialer.streams.open(call, noFields, none, false, 0, undefined, true);
  const streams = [ask(), ask()];
  assert.equal(pair.dialer.streams.crowded, false);
  streams.push(ask());
  assert.equal(pair.dialer.streams.crowded, true);
  assert.throws(ask, overloaded);
  pair.flush();
  assert.equal(pair.acceptor.streams.size, 3);
  for (const stream of streams) pair.acceptor.streams.item(stream, none);
  pair.acceptor.streams.respond(streams[0]!, noFields, none);
  pair.flush();
  ask();
  assert.throws(ask, overloaded);
});

Deno.test("whoever serves a request can say so before there is an answer", () => {
  const pair = Pair.up();
  const stream = pair.dialer.streams.open(call, noFields, none, false, 0);
  pair.acceptor.streams.accept(stream);
  pair.flush();
  pair.acceptor.streams.accept(stream);
  pair.dialer.streams.accept(stream);
  pair.flush();
  assert.deepEqual(pair.dialerEvents.take().filter(([name]) => name !== "up"), [
    ["accepted", stream],
  ]);
  assert.ok(pair.acceptorEvents.take().every(([name]) => name !== "accepted"));
});

Deno.test("a request whose answer turns out to be a stream counts from its first item, and past the bound its opener gives it up", () => {
  const pair = Pair.up({ limits: { maxStreams: 3 } });
  const streams = Array.from(
    { length: 4 },
    () => pair.dialer.streams.open(call, noFields, none, false, 0),
  );
  pair.flush();
  pair.dialerEvents.take();
  pair.acceptorEvents.take();
  for (const stream of streams) assert.equal(pair.acceptor.streams.item(stream, bytes("x")), true);
  const [last] = streams.slice(-1);
  const message = "maxStreams: 3 streams are already open";
  pair.flush();
  assert.deepEqual(pair.acceptorEvents.take(), [["reset", last, "overloaded", message]]);
  assert.deepEqual(pair.dialerEvents.take(), [
    ...streams.slice(0, 3).map((stream) => ["item", stream, "x"]),
    ["reset", last, "overloaded", message],
  ]);
  assert.equal(
    pair.acceptor.streams.item(last!, bytes("late")),
    true,
    "it is over, and that is no error",
  );
  // One that ends makes room for another.
  pair.acceptor.streams.respond(streams[0]!, noFields, none);
  const next = pair.dialer.streams.open(call, noFields, none, false, 0);
  pair.flush();
  pair.acceptor.streams.item(next, bytes("y"));
  assert.equal(pair.acceptor.streams.size, 3);
});

Deno.test("a peer that streams more than it may is reset as overloaded, and its others go on", () => {
  const pair = Pair.up({ limits: { maxStreams: 2 } });
  const streams = [1, 2, 3].map(() => pair.dialer.streams.open(call, noFields, none, false, 0));
  pair.flush();
  pair.dialerEvents.take();
  for (const stream of streams) pair.dialer.handleBytes(forged(kind.item, stream, bytes("i")), 0);
  assert.deepEqual(pair.dialerEvents.take().map(([name, stream]) => [name, stream]), [
    ["item", streams[0]],
    ["item", streams[1]],
    ["reset", streams[2]],
  ]);
  for (const stream of [101, 103, 105]) {
    pair.acceptor.handleBytes(forged(kind.request, stream, none, true), 0);
  }
  const requests = pair.acceptorEvents.take().filter(([name, , , , upload]) =>
    name === "request" && upload
  );
  assert.deepEqual(requests.map(([, stream]) => stream), [101, 103]);
  assert.equal(pair.dialer.state, "up");
  assert.equal(pair.acceptor.state, "up");
});

Deno.test("of a hundred streams, one whose reader never reads stops itself and nothing else", () => {
  const windowBytes = 10_000;
  const limits = { streamWindowBytes: windowBytes };
  const pair = Pair.up({ limits }, { limits });
  const streams = Array.from(
    { length: 100 },
    () => pair.dialer.streams.open(call, noFields, none, true, 0),
  );
  pair.flush();
  const stuck = streams[50]!;
  const received = new Map<number, number>();
  pair.acceptorEvents.hook = ([name, stream], body) => {
    if (name !== "item") return;
    received.set(stream as number, (received.get(stream as number) ?? 0) + body!.length);
    if (stream !== stuck) pair.acceptor.streams.grant(stream as number, body!.length);
  };
  const waiting = new Set<number>();
  pair.dialerEvents.hook = ([name, stream]) => {
    if (name === "writable") waiting.delete(stream as number);
  };
  const item = new Uint8Array(1000);
  let most = 0;
  for (let round = 0; round < 100; round++) {
    for (const stream of streams) {
      if (!waiting.has(stream) && !pair.dialer.streams.item(stream, item)) waiting.add(stream);
    }
    most = Math.max(most, pair.dialer.outputBytes);
    pair.flush();
  }
  for (const stream of streams) {
    const all = received.get(stream)!;
    if (stream === stuck) assert(all <= windowBytes + item.length, `${all} of the stuck one`);
    else assert.equal(all, 100_000);
  }
  assert.deepEqual([...waiting], [stuck]);
  assert(most < 120_000, "nothing of the stuck one piles up");
  pair.acceptor.streams.grant(stuck, windowBytes);
  pair.flush();
  assert.deepEqual([...waiting], [], "and it goes on when it is read");
});

Deno.test("the machine carries an owner for each exchange and hands it back with every event", () => {
  const pair = Pair.up();
  const seen: unknown[] = [];
  // The recorder does not look at owners: this one does.
  const { dialerEvents: events } = pair;
  const note = (name: "item" | "end" | "response" | "failure" | "reset" | "lost") => {
    const method = events[name].bind(events) as (...args: unknown[]) => void;
    Object.assign(events, {
      [name]: (...args: unknown[]) => {
        seen.push([name, args.at(-1)]);
        method(...args);
      },
    });
  };
  for (const name of ["item", "end", "response", "failure", "reset", "lost"] as const) note(name);
  const open = (owner: string) =>
    pair.dialer.streams.open(call, noFields, none, false, 0, owner as unknown as undefined);
  const [one, two, three] = [open("one"), open("two"), open("three")];
  open("four");
  pair.flush();
  pair.acceptor.streams.item(one, none);
  pair.acceptor.streams.end(one);
  pair.acceptor.streams.respond(one, noFields, none);
  pair.acceptor.streams.fail(two, noFields, none);
  pair.acceptor.streams.reset(three, "cancelled");
  pair.flush();
  pair.dialer.handleTransportClosed(undefined, 0);
  assert.deepEqual(seen, [
    ["item", "one"],
    ["end", "one"],
    ["response", "one"],
    ["failure", "two"],
    ["reset", "three"],
    ["lost", "four"],
  ]);
});
