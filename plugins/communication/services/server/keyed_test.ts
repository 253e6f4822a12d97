import assert from "node:assert/strict";
import { z } from "zod";
import { NeverRunError, notOwner } from "../../../../core/mod.ts";
import { FakeNetwork } from "../../../../tests/doubles/services.ts";
import { CallError, defineService, serviceError } from "../../../../service.ts";

const bank = defineService("bank", {
  version: 1,
  methods: {
    pay: { input: z.string(), output: z.string() },
    quote: { input: z.string(), output: z.string(), idempotent: true },
    tail: { input: z.string(), stream: z.string() },
  },
  errors: { refused: z.object({ why: z.string() }) },
});

/** `b` serves `pay` by `pay`, counting; `a` calls. */
function pair(
  pay: (input: string, signal: AbortSignal) => string | Promise<string>,
  settings: Parameters<FakeNetwork["add"]>[1] = {},
) {
  const network = new FakeNetwork();
  const [a, b] = [network.add("a"), network.add("b", settings)];
  const link = network.link("a", "b");
  const ran: string[] = [];
  const counted = (input: string, { signal }: { signal: AbortSignal }) => {
    ran.push(input);
    return pay(input, signal);
  };
  b.layer.serve(bank, { pay: counted, quote: counted, tail: () => [] });
  return { network, a, b, link, ran, client: a.layer.client(bank) };
}

const code = (expected: string, message = /./) => (error: unknown) => {
  assert.equal((error as CallError).code, expected);
  assert.match((error as CallError).message, message);
  return true;
};

Deno.test("a repeat gets the first answer and does not run; another key and another caller do", async () => {
  let n = 0;
  const { network, client, ran } = pair(() => `receipt ${++n}`);
  await using _ = network;
  const c = network.add("c");
  network.link("c", "b");
  await network.settle();
  const idempotencyKey = "order-1";
  assert.equal(await client.pay("10", { idempotencyKey }), "receipt 1");
  assert.equal(await client.pay("10", { idempotencyKey }), "receipt 1");
  assert.equal(await client.pay("10", { idempotencyKey: "order-2" }), "receipt 2");
  assert.equal(await c.layer.client(bank).pay("10", { idempotencyKey }), "receipt 3");
  assert.equal(await client.pay("10"), "receipt 4");
  assert.equal(ran.length, 4);
});

Deno.test("repeats that are given up take no places while the first still runs", async () => {
  const answer = Promise.withResolvers<string>();
  const { network, b, client, ran } = pair(() => answer.promise, {
    settings: { maxConcurrentCalls: 3 },
  });
  await using _ = network;
  await network.settle();
  const pay = (signal?: AbortSignal) =>
    client.pay("10", { idempotencyKey: "k", attempts: 1, signal });
  const first = pay();
  await network.settle();
  for (let again = 0; again < 10; again++) {
    const giving = new AbortController();
    const repeat = assert.rejects(pay(giving.signal), code("aborted"));
    await network.settle();
    giving.abort();
    await repeat;
    await network.settle();
    assert.equal(b.layer.metrics("communication").calls_being_served, 1);
  }
  const last = pay();
  await network.settle();
  answer.resolve("paid");
  assert.deepEqual(await Promise.all([first, last]), ["paid", "paid"]);
  assert.equal(ran.length, 1);
});

Deno.test("a repeat goes to the node that ran the first, though others serve it too", async () => {
  const { network, a, client, ran } = pair(() => `receipt ${ran.length}`);
  await using _ = network;
  for (const id of ["c", "d"]) {
    const serving = {
      pay: (it: string) => `${id} ${ran.push(it)}`,
      quote: () => "",
      tail: () => [],
    };
    network.add(id).layer.serve(bank, serving);
    network.link("a", id);
  }
  await network.settle();
  const keys = ["1", "2", "3"];
  const pay = () => Promise.all(keys.map((idempotencyKey) => client.pay("10", { idempotencyKey })));
  const first = await pay();
  for (let again = 0; again < 3; again++) assert.deepEqual(await pay(), first);
  assert.equal(ran.length, 3);

  // Whether it ran, only that node could tell.
  const node = a.layer.route("bank")!;
  await client.pay("10", { idempotencyKey: "gone", node });
  const repeat = client.pay("10", { idempotencyKey: "gone", timeout: "1s" });
  await repeat;
  await network.crash(node);
  const failed = assert.rejects(
    client.pay("10", { idempotencyKey: "gone", timeout: "1s" }),
    (error: CallError) => error.mayHaveRun,
  );
  await network.clock.advance(1100);
  await failed;
  assert.equal(ran.length, 4);
});

Deno.test("what a handler answers after its caller gave up is there for a repeat", async () => {
  const answered = Promise.withResolvers<string>();
  let aborted = false;
  const { network, client, ran } = pair((_, signal) => {
    signal.addEventListener("abort", () => aborted = true);
    return answered.promise;
  });
  await using _ = network;
  await network.settle();
  const late = assert.rejects(
    client.pay("10", { idempotencyKey: "k", timeout: "1s" }),
    code("deadline_exceeded"),
  );
  await network.clock.advance(1100);
  await late;
  assert.equal(aborted, false);
  answered.resolve("once");
  await network.settle();
  assert.equal(await client.pay("10", { idempotencyKey: "k" }), "once");
  assert.equal(ran.length, 1);
});

Deno.test("a repeat while the first is under way joins it", async () => {
  const answered = Promise.withResolvers<string>();
  const { network, client, ran } = pair(() => answered.promise);
  await using _ = network;
  await network.settle();
  const calls = [1, 2, 3].map(() => client.pay("10", { idempotencyKey: "k" }));
  await network.settle();
  answered.resolve("once");
  assert.deepEqual(await Promise.all(calls), ["once", "once", "once"]);
  assert.equal(ran.length, 1);
});

Deno.test("a link that is cut behind the request costs nothing: it runs once, and its caller is answered", async () => {
  const answered = Promise.withResolvers<string>();
  let aborted = false;
  const { network, client, link, ran } = pair((_, signal) => {
    signal.addEventListener("abort", () => aborted = true);
    return answered.promise;
  });
  await using _ = network;
  await network.settle();
  const call = client.pay("10", { idempotencyKey: "k" });
  await network.settle();
  link.cut();
  await network.settle();
  answered.resolve("once");
  assert.equal(await call, "once");
  assert.deepEqual([ran.length, aborted], [1, false]);

  // The same when the answer was on its way already.
  network.link("a", "b");
  const second = client.pay("20", { idempotencyKey: "k2" });
  await network.settle();
  assert.equal(await second, "once");
});

Deno.test("without a key a call that was lost is not made again, and says that it may have run", async () => {
  const { network, client, link, ran } = pair(() => new Promise(() => {}));
  await using _ = network;
  await network.settle();
  const call = client.pay("10");
  await network.settle();
  link.cut();
  await assert.rejects(call, (error: CallError) => {
    assert.deepEqual([error.code, error.mayHaveRun], ["link_lost", true]);
    return true;
  });
  assert.equal(ran.length, 1);
});

Deno.test("another node is not asked: it would not know the key", async () => {
  const { network, client, link, ran } = pair(() => new Promise(() => {}));
  await using _ = network;
  const other = network.add("c");
  let elsewhere = 0;
  await network.settle();
  const call = client.pay("10", { idempotencyKey: "k", timeout: "1s" });
  await network.settle();
  other.layer.serve(bank, { pay: () => `${++elsewhere}`, quote: () => "", tail: () => [] });
  network.link("a", "c");
  await network.settle();
  const failed = assert.rejects(call, (error: CallError) => {
    assert.equal(error.mayHaveRun, true);
    return true;
  });
  link.cut();
  await network.crash("b");
  await network.clock.advance(1100);
  await failed;
  assert.deepEqual([ran.length, elsewhere], [1, 0]);
});

Deno.test("a node that has started anew is not asked again, since it knows no more", async () => {
  const { network, client, link, ran } = pair(() => new Promise(() => {}));
  await using _ = network;
  await network.settle();
  const call = client.pay("10", { idempotencyKey: "k" });
  await network.settle();
  const failed = assert.rejects(call, code("link_lost", /the node restarted/));
  link.cut();
  const crashed = network.crash("b");
  let again = 0;
  const anew = network.add("b");
  anew.layer.serve(bank, { pay: () => `${++again}`, quote: () => "", tail: () => [] });
  network.link("a", "b");
  await network.settle();
  await failed;
  await crashed;
  assert.deepEqual([ran.length, again], [1, 0]);
});

Deno.test("a repeat gets the first call's declared error", async () => {
  const { network, client, ran } = pair(() => {
    throw serviceError(bank, "refused", { why: "no funds" });
  });
  await using _ = network;
  await network.settle();
  const refused = { code: "application", data: { why: "no funds" } };
  await assert.rejects(client.pay("10", { idempotencyKey: "k" }), refused);
  await assert.rejects(client.pay("10", { idempotencyKey: "k" }), refused);
  assert.equal(ran.length, 1);
});

Deno.test("after any other failure a repeat gets answer_gone, with that failure as its cause", async () => {
  const errors = [
    ...["timeout", "overloaded", "no_quorum", "deadline_exceeded", "not_found"]
      .map((it) => new CallError(it, "not now")),
    // What nested calls throw that have not run.
    new CallError("unavailable", "no server", { mayHaveRun: false, service: "mail", method: "to" }),
    notOwner("the shard moves", false),
    new NeverRunError("the region restarts"),
    new Error("a bug"),
  ];
  for (const error of errors) {
    const { network, client, ran } = pair(() => Promise.reject(error));
    await using _ = network;
    await network.settle();
    const pay = () => client.pay("10", { idempotencyKey: "k" }).catch((it) => it);
    const [first, repeat] = [await pay(), await pay()];
    assert.deepEqual([first.mayHaveRun, ran.length], [true, 1], error.message);
    assert.deepEqual([repeat.code, repeat.mayHaveRun], ["answer_gone", true]);
    assert.equal(repeat.cause.code, first.code);
    assert.ok(first.message.endsWith(repeat.cause.message));
  }
});

Deno.test("a handler gets its caller's time or a minute, also if the caller cancels", async () => {
  for (const [timeout, expectedMs] of [[1000, 60_000], [90_000, 90_000]]) {
    let handlersSignal: AbortSignal;
    const { network, client, ran } = pair((_, signal) => {
      handlersSignal = signal;
      return new Promise((_, reject) => signal.onabort = () => reject(signal.reason));
    });
    await using _ = network;
    await network.settle();
    const stop = new AbortController();
    const first = client.pay("10", { idempotencyKey: "k", timeout, signal: stop.signal });
    await network.settle();
    stop.abort();
    await assert.rejects(first, code("aborted"));
    await network.clock.advance(expectedMs - 500);
    assert.equal(handlersSignal!.aborted, false);
    await network.clock.advance(1000);
    assert.equal(handlersSignal!.aborted, true);
    const repeat = client.pay("10", { idempotencyKey: "k" });
    await assert.rejects(repeat, code("answer_gone", /deadline_exceeded/));
    assert.equal(ran.length, 1);
  }
});

Deno.test("a repeat that waits for a call which frees its key is told to retry", async () => {
  const answer = Promise.withResolvers<string>();
  const { network, client, ran } = pair(() => ran.length === 1 ? answer.promise : "paid");
  await using _ = network;
  await network.settle();
  const pay = () => client.pay("10", { idempotencyKey: "k" });
  const first = assert.rejects(pay(), code("no_quorum"));
  await network.settle();
  const waiting = assert.rejects(pay(), code("unavailable", /was abandoned; retry/));
  await network.settle();
  answer.reject(new CallError("no_quorum", "not now", { mayHaveRun: false }));
  await Promise.all([first, waiting]);
  assert.equal(await pay(), "paid");
});

Deno.test("another input, items, and keys that are none are refused by name", async () => {
  const { network, client, ran } = pair(() => "");
  await using _ = network;
  await network.settle();
  await client.pay("10", { idempotencyKey: "k" });
  await assert.rejects(
    client.pay("11", { idempotencyKey: "k" }),
    code(
      "invalid_argument",
      /idempotencyKey was already used for bank\/pay with a different input/,
    ),
  );
  await assert.rejects(
    client.tail("x", { idempotencyKey: "k" }).next(),
    code("invalid_argument", /idempotencyKey is supported only for unary methods/),
  );
  for (const idempotencyKey of ["", "ü".repeat(129)]) {
    await assert.rejects(
      client.pay("10", { idempotencyKey }),
      code("invalid_argument", /1 to 256 UTF-8 bytes/),
    );
  }
  assert.equal(ran.length, 1);
});

Deno.test("an answer that is too large to keep is not made up for by running again", async () => {
  const settings = { settings: { results: { maxEntries: 2, maxBytes: 100, maxAgeMs: 1000 } } };
  const { network, client, ran } = pair((it) => it.repeat(200), settings);
  await using _ = network;
  await network.settle();
  assert.equal((await client.pay("x", { idempotencyKey: "k" })).length, 200);
  await assert.rejects(client.pay("x", { idempotencyKey: "k" }), (error: CallError) => {
    assert.deepEqual([error.code, error.mayHaveRun], ["answer_gone", true]);
    return true;
  });
  assert.equal(ran.length, 1);
  await network.clock.advance(1001);
  await client.pay("x", { idempotencyKey: "k" });
  assert.equal(ran.length, 2);
});

Deno.test("when every key that is remembered is under way, one more is refused as overloaded", async () => {
  const settings = { settings: { results: { maxEntries: 2, maxBytes: 100, maxAgeMs: 1000 } } };
  const { network, client, ran } = pair(() => new Promise(() => {}), settings);
  await using _ = network;
  await network.settle();
  for (const idempotencyKey of ["1", "2"]) client.pay("", { idempotencyKey }).catch(() => {});
  await network.settle();
  await assert.rejects(
    client.pay("", { idempotencyKey: "3", attempts: 1 }),
    code("overloaded", /2 in-flight idempotency keys/),
  );
  assert.equal(ran.length, 2);
});

Deno.test("a repeat passes through the middleware, which may refuse it", async () => {
  const { network, client, b, ran } = pair(() => "secret");
  await using _ = network;
  await network.settle();
  const seen: unknown[] = [];
  b.layer.use(async (call, next) => {
    if (call.metadata.token !== "good") throw new CallError("permission_denied", "no");
    const answer = await next();
    seen.push(answer);
    return answer;
  });
  const idempotencyKey = "k";
  const good = { idempotencyKey, metadata: { token: "good" } };
  await assert.rejects(client.pay("10", { idempotencyKey }), code("permission_denied"));
  assert.equal(await client.pay("10", good), "secret");
  assert.equal(await client.pay("10", good), "secret");
  await assert.rejects(client.pay("10", { idempotencyKey }), code("permission_denied"));
  assert.deepEqual(seen, ["secret", "secret"]);
  assert.equal(ran.length, 1);
});

Deno.test("a call to oneself is remembered as well", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const a = network.add("a");
  let ran = 0;
  a.layer.serve(bank, { pay: () => `${++ran}`, quote: () => "", tail: () => [] });
  const client = a.layer.client(bank);
  assert.equal(await client.pay("", { idempotencyKey: "k" }), "1");
  assert.equal(await client.pay("", { idempotencyKey: "k" }), "1");
});

Deno.test("a handler that says that it has done nothing runs again", async () => {
  for (const outage of ["no_quorum", "state_lost", "rate_limited", "not_found"] as const) {
    const { network, client, ran } = pair(() => {
      if (ran.length === 1) throw new CallError(outage, "not now", { mayHaveRun: false });
      return "paid";
    });
    await using _ = network;
    await network.settle();
    const pay = () => client.pay("10", { idempotencyKey: "k" });
    await assert.rejects(pay(), { code: outage, mayHaveRun: false });
    assert.equal(await pay(), "paid");
  }
});

Deno.test("an idempotent method runs again after a failure, and not after a success", async () => {
  const { network, client, ran } = pair(() => {
    if (ran.length === 1) throw new Error("a bug");
    return `quote ${ran.length}`;
  });
  await using _ = network;
  await network.settle();
  const quote = () => client.quote("10", { idempotencyKey: "k" });
  await assert.rejects(quote(), code("internal"));
  assert.deepEqual([await quote(), await quote()], ["quote 2", "quote 2"]);
});
