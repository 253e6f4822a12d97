import assert from "node:assert/strict";
import { FakeHost } from "../../../../tests/doubles/kernel.ts";
import { problemOf } from "../../../shared/http/problem.ts";
import { InFlightCalls } from "../http/in_flight.ts";
import { ResponseStream } from "../http/response_stream.ts";
import { StreamItem } from "../http/stream_item.ts";
import { Connection, type Socket } from "./connection.ts";

const head = { path: "/services/shop/follow" };

/** A connection whose streams are endless, with items of 10,000 characters. */
function connect() {
  const host = new FakeHost();
  const limits = { maxCalls: 8, maxBodyBytes: 100, drainTimeout: 0 };
  const calls = new InFlightCalls(host, limits);
  const item = new StreamItem("item", "x".repeat(10_000));
  const state = { sent: [] as unknown[][], streams: 0, isReading: true, closeCode: 0, closed: 0 };
  const owner = { reserved: 0, dropped: 0 };
  const socket = {
    readyState: WebSocket.OPEN as number,
    bufferedAmount: 0,
    send(text: string) {
      state.sent.push(JSON.parse(text));
      if (!state.isReading) socket.bufferedAmount += text.length;
    },
    close: (code: number) => state.closeCode = code,
    onmessage: (_event: { data: unknown }) => {},
    onclose: () => {},
  };
  const connection = new Connection(socket as unknown as Socket, {
    host,
    limits: () => limits,
    open(_head, _body, signal) {
      const call = calls.begin("ann");
      call.follow(signal);
      state.streams++;
      const items = { next: () => Promise.resolve(item), close: () => void state.streams-- };
      const stream = new ResponseStream(host, call, items, 2, problemOf);
      return Promise.resolve({ requestId: "r", stream });
    },
    reserve(length) {
      if (owner.reserved + length > 10_000) return false;
      owner.reserved += length;
      return true;
    },
    release: (length) => void (owner.reserved -= length),
    drop: () => void owner.dropped++,
    closed: () => void state.closed++,
  });
  const receive = (data: unknown) => {
    socket.onmessage({ data: Array.isArray(data) ? JSON.stringify(data) : data });
    return host.barrier();
  };
  const count = (id: number, name = "item") =>
    state.sent.filter((it) => it[0] === id && it[1] === name).length;
  return { host, calls, socket, connection, state, owner, receive, count };
}

Deno.test("a stream sends its window, and more only for its own credit", async () => {
  const { receive, count, state } = connect();
  await receive([1, "open", head, null]);
  await receive([2, "open", head, null]);
  assert.deepEqual([count(1), count(2)], [27, 27]);
  await receive([2, "credit", 100_000]);
  assert.deepEqual([count(1), count(2)], [27, 37]);
  await receive([1, "cancel"]);
  assert.equal(state.streams, 1);
});

Deno.test("a client that gives credit and does not read cannot fill the gateway's memory", async () => {
  const { host, socket, receive, count, state } = connect();
  state.isReading = false;
  await receive([1, "open", head, null]);
  await receive([1, "credit", 1e12]);
  await receive([2, "open", head, null]);
  await host.advance(1000);
  assert.ok(socket.bufferedAmount < 1.1 * 2 ** 20);
  assert.equal(count(2, "open"), 0);
  const before = count(1);
  socket.bufferedAmount = 0;
  await host.advance(20);
  assert.ok(count(1) > before);
  assert.equal(count(2, "open"), 1);
  for (let id = 3; id < 20; id++) await receive([id, "open", head, null]);
  assert.deepEqual([state.closeCode, state.streams], [4413, 0]);
});

Deno.test("a socket lives while its client answers pings, and is closed a minute after", async () => {
  const { host, receive, state, owner } = connect();
  await receive([1, "open", head, null]);
  for (let ping = 0; ping < 10; ping++) {
    await host.advance(15_000);
    assert.deepEqual(state.sent.at(-1), [0, "ping"]);
    await receive([0, "pong"]);
  }
  await host.advance(60_000);
  assert.deepEqual([state.closeCode, state.streams], [4408, 0]);
  // A silent client does not answer the close either.
  await host.advance(5000);
  assert.deepEqual([state.closed, owner.dropped, host.pendingTimers], [1, 1, 0]);
});

Deno.test("a socket whose client answers the close is not dropped", () => {
  const { host, socket, connection, state, owner } = connect();
  connection.close();
  socket.onclose();
  assert.deepEqual([state.closed, owner.dropped, host.pendingTimers], [1, 0, 0]);
});

Deno.test("a congested socket keeps only the requests for which there is memory", async () => {
  const { host, socket, receive, count, state, owner } = connect();
  state.isReading = false;
  await receive([1, "open", head, null]);
  await receive([1, "credit", 1e12]);
  for (const id of [2, 3, 4]) await receive([id, "open", head, "x".repeat(4000)]);
  await receive([1, "cancel"]);
  await receive([2, "cancel"]);
  socket.bufferedAmount = 0;
  await host.advance(20);
  assert.deepEqual([count(2, "open"), count(3, "open"), owner.reserved], [0, 1, 0]);
  const refusal = state.sent.find((it) => it[0] === 4);
  assert.partialDeepStrictEqual(refusal, [4, "error", { code: "overloaded", mayHaveRun: false }]);
});

Deno.test("an oversized or malformed request is refused, and the other streams go on", async () => {
  const { receive, state } = connect();
  await receive([1, "open", head, null]);
  const requests = [
    [head, "x".repeat(20_000)],
    [{ path: `${head.path}?key=${"k".repeat(16_400)}` }, null],
    [{ path: "/readyz" }, null],
  ];
  for (const [at, request] of requests.entries()) {
    await receive([2 + at, "open", ...request]);
    assert.partialDeepStrictEqual(state.sent.at(-1), [2 + at, "error", { code: "not_acceptable" }]);
  }
  assert.deepEqual([state.closeCode, state.streams], [0, 1]);
});

Deno.test("a socket without streams is closed", async () => {
  const { host, receive, state } = connect();
  await host.advance(15_000);
  await receive([0, "pong"]);
  await host.advance(15_000);
  assert.equal(state.closeCode, 1000);
});

Deno.test("a socket whose client has left before the upgrade does not stay counted", async () => {
  const { host, socket, state } = connect();
  socket.readyState = WebSocket.CONNECTING;
  await host.advance(30_000);
  assert.deepEqual([state.closed, host.pendingTimers], [1, 0]);
});

Deno.test("a draining socket refuses new streams, and tells an unread one that it has ended", async () => {
  const { calls, connection, receive, count, state } = connect();
  await receive([1, "open", head, null]);
  const drained = connection.drain();
  await receive([2, "open", head, null]);
  assert.deepEqual([count(0, "drain"), count(2, "error"), state.closeCode], [1, 1, 0]);
  await calls.drain(Promise.resolve());
  await drained;
  assert.partialDeepStrictEqual(state.sent.at(-1), [1, "error", { code: "closed" }]);
});

Deno.test("a malformed message closes the socket and ends its streams", async () => {
  const cases: [unknown, number][] = [
    ["{", 4400],
    [new ArrayBuffer(1), 4400],
    [[1, "credit", -1], 4400],
    [[1, "open", head, null], 4400],
  ];
  for (const [message, code] of cases) {
    const { receive, state } = connect();
    await receive([1, "open", head, null]);
    await receive(message);
    assert.deepEqual([state.closeCode, state.streams], [code, 0]);
  }
});
