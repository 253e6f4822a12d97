import assert from "node:assert/strict";
import { InputBudget, type PeerInput, yieldToEventLoop } from "./input_budget.ts";

/** A process whose time a test spends: `turns` counts what the event loop did in between. */
function process() {
  const it = {
    nowMs: 0,
    turns: 0,
    /** How long other work takes in each turn. */
    turnMs: 0,
    now: () => it.nowMs,
    barrier: () => {
      it.turns++;
      it.nowMs += it.turnMs;
      void fireDueTimers();
      return Promise.resolve();
    },
    after: (ms: number, run: () => void) => {
      timers.set(run, it.nowMs + ms);
      void fireDueTimers();
      return { [Symbol.dispose]: () => void timers.delete(run) };
    },
  };
  const timers = new Map<() => void, number>();
  /** Timers come after the barriers of a turn. */
  async function fireDueTimers(): Promise<void> {
    for (let step = 0; step < 3; step++) await undefined;
    for (const [run, dueMs] of timers) {
      if (dueMs > it.nowMs) continue;
      timers.delete(run);
      run();
    }
  }
  return it;
}

/** A link with so many messages, each of which takes so long. Notes when it handles one. */
class Link {
  handled = 0;
  readonly #input: PeerInput;
  readonly #host: ReturnType<typeof process>;
  readonly #costMs: number;
  #left = 0;

  constructor(
    budget: InputBudget,
    host: ReturnType<typeof process>,
    peer: string,
    costMs: number,
  ) {
    this.#input = budget.join(peer);
    this.#host = host;
    this.#costMs = costMs;
  }

  get left(): number {
    return this.#left;
  }

  arrives(messages: number): void {
    const waits = this.#left > 0;
    this.#left += messages;
    if (waits) return;
    if (!this.#input.begin(this.#host.nowMs)) return this.#input.wait(this);
    this.readOn();
    this.#input.end();
  }

  readOn(): void {
    do {
      this.#host.nowMs += this.#costMs;
      this.#left--;
      this.handled++;
    } while (this.#left > 0 && !this.#input.enough());
    if (this.#left > 0) this.#input.wait(this);
  }
}

/** Lets the budget go on until nobody waits. */
async function settled(budget: InputBudget): Promise<void> {
  while (budget.waiting > 0) await undefined;
}

Deno.test("a peer that has had its part waits until everything else had its turn, and then goes on", async () => {
  const host = process();
  const budget = new InputBudget(host);
  const heavy = new Link(budget, host, "heavy", 22);
  heavy.arrives(10);
  assert.equal(heavy.handled, 1);
  const light = new Link(budget, host, "light", 0.01);
  light.arrives(1);
  assert.equal(light.left, 1, "the round is full, so everybody waits for the next");
  await settled(budget);
  assert.deepEqual([heavy.left, light.left], [0, 0]);
  // Nine rounds for what was left, and before each the runtime looked at its sockets.
  assert.ok(host.turns >= 9 * 61, `${host.turns} turns`);
});

Deno.test("of those who wait, the one that has taken least of late comes first", async () => {
  const host = process();
  const budget = new InputBudget(host);
  const heavy = Array.from({ length: 50 }, (_, at) => new Link(budget, host, `heavy${at}`, 7));
  for (const link of heavy) link.arrives(100);
  while (heavy.some((it) => it.handled === 0)) await undefined;
  const light = new Link(budget, host, "light", 0.01);
  light.arrives(1);
  const before = host.nowMs;
  while (light.left > 0) await undefined;
  assert.ok(host.nowMs - before < 50, `it waited for ${host.nowMs - before} ms of others' work`);
});

Deno.test("all links of a peer together have one part", () => {
  const host = process();
  const budget = new InputBudget(host);
  const links = Array.from({ length: 30 }, () => new Link(budget, host, "one", 1));
  for (const link of links) link.arrives(3);
  assert.equal(host.nowMs, 5);
  new Link(budget, host, "another", 1).arrives(3);
  assert.equal(host.nowMs, 8);
});

Deno.test("nobody waits while the process has as much time for other things as for input", () => {
  const host = process();
  const budget = new InputBudget(host);
  const link = new Link(budget, host, "busy", 0.05);
  for (let chunk = 0; chunk < 10_000; chunk++) {
    link.arrives(10);
    assert.equal(link.left, 0);
    host.nowMs += 0.6;
  }
  assert.equal(host.turns, 0);
});

Deno.test("a peer that left is forgotten, and what it had to say with it", async () => {
  const host = process();
  const budget = new InputBudget(host);
  const input = budget.join("gone");
  const reader = { readOn: () => assert.fail("nobody wants to know") };
  assert.ok(input.begin(0));
  host.nowMs += 30;
  input.end();
  assert.equal(input.begin(30), false);
  input.wait(reader);
  input.leave(reader);
  await settled(budget);
  assert.notEqual(budget.join("gone"), input);
});

Deno.test("a busy process yields on a timer, since barriers keep its sockets from being polled", async () => {
  const host = process();
  host.turnMs = 8;
  await yieldToEventLoop(host);
  assert.equal(host.turns, 1);
});

Deno.test("input gets longer rounds, up to a limit, while other work makes long turns", async () => {
  for (const [pauseMs, roundMs] of [[5, 5], [30, 15], [1000, 25]]) {
    const host = process();
    const link = new Link(new InputBudget(host), host, "peer", 1);
    link.arrives(1000);
    host.nowMs += pauseMs;
    const before = link.handled;
    while (link.handled === before) await undefined;
    assert.equal(link.handled - before, roundMs);
  }
});
