import assert from "node:assert/strict";
import type { Connection } from "../../../core/contracts/transport.ts";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { attempt } from "./dialling.ts";
import {
  AcceptBackoff,
  AcceptQueue,
  maxHeldConnections,
  type PendingHandshake,
  PendingHandshakes,
  resourcesExhausted,
} from "./listening.ts";

const short = Object.assign(new Error("Too many open files (os error 24)"), { code: "EMFILE" });

/** A listener that fails until told otherwise, as one does without file descriptors. */
function failing() {
  const state = { tries: 0, fails: true, connect: () => {} };
  const listener = {
    accept(): Promise<Deno.TcpConn> {
      state.tries++;
      if (state.fails) return Promise.reject(short);
      return new Promise((resolve) => state.connect = () => resolve({} as Deno.TcpConn));
    },
  };
  return { state, listener: listener as Deno.TcpListener };
}

Deno.test("a listener that cannot accept tries again, health says why as long as it lasts, the log once", async () => {
  const host = new FakeHost();
  const { state, listener } = failing();
  const reception = new AcceptBackoff(host, () => "127.0.0.1:1");
  let told = 0;
  using _ = host.on(resourcesExhausted, () => void told++);
  const stop = new AbortController();
  let taken = 0;
  const accepting = reception.accept(listener, stop.signal, () => void taken++);
  await host.advance(20_000);
  assert.ok(state.tries > 15 && state.tries < 30, `${state.tries} tries`);
  assert.equal(told, state.tries);
  const { status, reason } = reception.health();
  assert.equal(status, "degraded");
  assert.match(reason!, /^cannot accept connections: Too many open files.*ulimit -n/);
  assert.equal(host.lines.length, 1);
  state.fails = false;
  await host.advance(5000);
  assert.deepEqual(reception.health(), { status: "healthy" });
  state.connect();
  await host.barrier();
  assert.equal(taken, 1);
  stop.abort();
  state.connect();
  await accepting;
});

Deno.test("a dial that fails for want of a file descriptor says so, and nothing of the other side", async () => {
  const host = new FakeHost();
  const { signal } = new AbortController();
  const dial = attempt(
    { host, address: "tls://b:1", signal, timeoutMs: 10 },
    (it) => it.fail(short),
  );
  await assert.rejects(dial, { code: "overloaded", message: /ulimit -n/ });
});

interface Fake extends Connection {
  destroyed: boolean;
}

function fake(name: string): Fake {
  const connection = {
    remoteAddress: `${name}:1`,
    authentication: { kind: "fiat" },
    destroyed: false,
    destroy: () => {},
  };
  connection.destroy = () => void (connection.destroyed = true);
  return connection as unknown as Fake;
}

function makeQueue() {
  const host = new FakeHost();
  return { queue: new AcceptQueue(host), host };
}

Deno.test("connections are held in order and handed over first", () => {
  const { queue } = makeQueue();
  const all = Array.from({ length: maxHeldConnections }, (_, i) => fake(`c${i}`));
  for (const connection of all) queue.push(connection);
  assert.equal(queue.held, maxHeldConnections);
  const accepted: Connection[] = [];
  using _ = queue.accept((connection) => accepted.push(connection));
  assert.deepEqual(accepted, all);
  const next = fake("next");
  queue.push(next);
  assert.equal(accepted.at(-1), next);
  assert.equal(queue.held, 0);
});

Deno.test("an address that fills what is held keeps nobody else from being held", async () => {
  const { queue, host } = makeQueue();
  const member = fake("member");
  queue.push(member);
  const greedy = Array.from({ length: 2 * maxHeldConnections - 1 }, () => fake("greedy"));
  for (const connection of greedy) queue.push(connection);
  await host.advance(100);
  assert.equal(queue.held, maxHeldConnections);
  assert.equal(member.destroyed, false);
  assert.equal(greedy.filter((it) => it.destroyed).length, maxHeldConnections);
});

Deno.test("a held connection that is gone makes room", () => {
  const { queue } = makeQueue();
  const [first, second] = [fake("first"), fake("second")];
  queue.push(first);
  queue.push(second);
  queue.forget(first);
  const accepted: Connection[] = [];
  using _ = queue.accept((connection) => accepted.push(connection));
  assert.deepEqual(accepted, [second]);
});

Deno.test("a subscriber that throws costs one connection and a line in the log", () => {
  const { queue, host } = makeQueue();
  using _ = queue.accept(() => {
    throw new Error("no");
  });
  const connection = fake("c");
  queue.push(connection);
  assert.equal(connection.destroyed, true);
  assert.deepEqual(host.lines.map((it) => `${it.level} ${it.message}`), [
    "error Failed to accept a connection",
  ]);
});

Deno.test("after the end everything held and everything new is destroyed", () => {
  const { queue } = makeQueue();
  const held = fake("held");
  queue.push(held);
  queue[Symbol.dispose]();
  const late = fake("late");
  queue.push(late);
  assert.deepEqual([held.destroyed, late.destroyed, queue.held], [true, true, 0]);
});

/** A room whose clock and whose moment the test holds in its hands. */
function room(most: number) {
  let now = 0;
  let decide = () => {};
  const newcomers = new PendingHandshakes({
    now: () => now,
    after(_delayMs, run) {
      decide = run;
      return { [Symbol.dispose]: () => void (decide = () => {}) };
    },
    barrier: () => Promise.resolve(),
  }, () => most);
  const left: string[] = [];
  const enter = (name: string, from: string) => {
    const guest = { progress: 0 };
    const newcomer: PendingHandshake = {
      from,
      progress: () => guest.progress,
      leave: () => void left.push(name),
    };
    newcomers.enter(newcomer);
    return Object.assign(guest, { newcomer });
  };
  const moment = async (ms = 50) => {
    now += ms;
    decide();
    await Promise.resolve();
  };
  return { newcomers, left, enter, moment };
}

Deno.test("whoever says something stays, while hundreds of the same address come and say nothing", async () => {
  const { newcomers, left, enter, moment } = room(10);
  for (let i = 0; i < 10; i++) enter(`silent ${i}`, "nat");
  const member = enter("member", "nat");
  for (let round = 0; round < 30; round++) {
    member.progress++;
    for (let i = 0; i < 9; i++) enter(`again ${round} ${i}`, "nat");
    await moment();
    assert.equal(newcomers.size, 10);
  }
  assert.ok(!left.includes("member"));
  assert.ok(newcomers.delete(member.newcomer), "it was still there");
});

Deno.test("who said something once and stands still for a second leaves before who has just come", async () => {
  const { left, enter, moment } = room(2);
  const [a, b] = [enter("stalled a", "x"), enter("stalled b", "x")];
  a.progress = b.progress = 1;
  enter("new", "x");
  await moment();
  assert.deepEqual(left, ["new"]);
  await moment(1000);
  enter("newer", "x");
  await moment();
  assert.deepEqual(left, ["new", "stalled a"]);
});

Deno.test("among those that say nothing, the address that holds most gives way, its oldest first", async () => {
  const { left, enter, moment } = room(3);
  enter("other", "b");
  for (const name of ["a1", "a2", "a3"]) {
    await moment(1);
    enter(name, "a");
  }
  await moment();
  assert.deepEqual(left, ["a1"]);
});

Deno.test("there are never more than twice as many, and nobody after the end", () => {
  const { newcomers, left, enter } = room(5);
  for (let i = 0; i < 1000; i++) {
    enter(`${i}`, `${i % 7}`);
    assert.ok(newcomers.size <= 10);
  }
  newcomers[Symbol.dispose]();
  assert.deepEqual([newcomers.size, left.length], [0, 1000]);
});

Deno.test("a connection that was reset before its turn is no shortage", async () => {
  const host = new FakeHost();
  const reception = new AcceptBackoff(host, () => "127.0.0.1:1");
  const stop = new AbortController();
  let tries = 0;
  const accept = () =>
    tries++ < 3 ? Promise.reject(new Deno.errors.NotConnected()) : Promise.resolve({});
  const accepting = reception.accept(
    { accept } as Deno.TcpListener,
    stop.signal,
    () => stop.abort(),
  );
  await host.advance(1);
  assert.deepEqual(reception.health(), { status: "healthy" });
  await accepting;
});
