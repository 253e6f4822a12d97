import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { Readable } from "node:stream";
import { z } from "zod";
import { FakeNetwork, type FakeNode } from "../../../tests/doubles/services.ts";
import {
  type CallContext,
  defineService,
  type Handlers,
  type Middleware,
} from "../../../service.ts";

const feed = defineService("feed", {
  version: 1,
  methods: {
    follow: { input: z.void(), stream: z.string() },
    load: { input: z.void(), upload: z.string(), output: z.number() },
  },
});

type Items = AsyncIterable<string> | Iterable<string>;

function serve(
  node: FakeNode,
  follow: (context: CallContext) => Items,
  load: () => number | Promise<number> = () => 0,
) {
  return node.layer.serve(feed, { follow: (_, context) => follow(context), load });
}

/** `a` calls, `b` serves; `both` is one node that does both. */
function nodes() {
  const network = new FakeNetwork();
  const a = network.add("a");
  const b = network.add("b");
  network.link("a", "b");
  return { network, a, b };
}

const never = new Promise<never>(() => {});
const served = (node: FakeNode) => node.layer.metrics("communication").calls_being_served;
/** Hands on what comes, through a generator of its own. */
const relaying: Middleware = async (_call, next) => {
  const items = await next() as AsyncIterable<unknown>;
  return (async function* () {
    yield* items;
  })();
};

interface Noted {
  closed: number;
}

/** Sources that give one item, then are silent for ever; each notes that it was closed. */
const sources: Record<string, (noted: Noted, context: CallContext) => Items> = {
  "a ReadableStream": (noted) =>
    new ReadableStream<string>({
      start: (controller) => controller.enqueue("first"),
      cancel: () => void noted.closed++,
    }),
  "a ReadableStream whose cancel fails": (noted) =>
    new ReadableStream<string>({
      start: (controller) => controller.enqueue("first"),
      cancel: () => {
        noted.closed++;
        throw new Error("no");
      },
    }),
  "a stream of Node's": (noted) => {
    const stream = new Readable({ objectMode: true, read() {} });
    stream.push("first");
    stream.on("close", () => noted.closed++);
    return stream;
  },
  "a generator that minds its signal": async function* (noted, { signal }) {
    try {
      yield "first";
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
    } finally {
      noted.closed++;
    }
  },
  "a generator that minds nothing": async function* (noted) {
    noted.closed++; // It cannot be: its place is free all the same.
    yield "first";
    await never;
  },
  "an iterator": (noted) =>
    iterator(() => {
      noted.closed++;
      return Promise.resolve({ done: true, value: undefined });
    }),
  "an iterator whose return hangs": (noted) => iterator(() => (noted.closed++, never)),
  "an iterator whose return throws": (noted) =>
    iterator(() => {
      noted.closed++;
      throw new Error("no");
    }),
  "an iterator without return": (noted) => (noted.closed++, iterator(undefined)),
};

function iterator(close: AsyncIterator<string>["return"]): AsyncIterable<string> {
  const items = ["first"];
  const next = () => {
    const value = items.shift();
    return value === undefined ? never : Promise.resolve({ done: false, value });
  };
  return { [Symbol.asyncIterator]: () => ({ next, ...(close && { return: close }) }) };
}

/** Ways in which a caller leaves a stream of which it has the first item. */
const ways: Record<string, (network: FakeNetwork, items: AsyncIterator<string>) => unknown> = {
  "breaks off": (_, items) => items.return!(),
  "breaks off while it waits": (_, items) => {
    void items.next();
    return items.return!();
  },
  "loses the link": async (network, items) => {
    const next = items.next();
    network.nodes.get("a")!.peers.link("b")!.cut();
    await assert.rejects(next, { code: "link_lost" });
  },
};

for (const [what, make] of Object.entries(sources)) {
  Deno.test(`${what} is closed at once when its caller leaves, and its place is free`, async () => {
    for (const middleware of [false, true]) {
      for (const [way, leave] of Object.entries(ways)) {
        const { network, a, b } = nodes();
        await using _ = network;
        if (middleware) { for (const { layer } of [a, b]) layer.use(relaying); }
        const noted = { closed: 0 };
        serve(b, (context) => make(noted, context));
        await network.settle();
        const items = a.layer.client(feed).follow();
        assert.equal((await items.next()).value, "first");
        assert.equal(served(b), 1);
        await leave(network, items);
        await network.settle();
        await network.clock.advance(200);
        assert.deepEqual([noted.closed, served(b)], [1, 0], `${way}, middleware: ${middleware}`);
      }
    }
  });
}

Deno.test("a source is closed when its caller had left before the handler gave it", async () => {
  const { network, a, b } = nodes();
  await using _ = network;
  const gate = Promise.withResolvers<void>();
  let closed = 0;
  b.layer.use(async (_call, next) => {
    const items = await next();
    await gate.promise;
    return items;
  });
  serve(b, () => new ReadableStream({ cancel: () => void closed++ }));
  await network.settle();
  const items = a.layer.client(feed).follow();
  const next = items.next();
  await network.settle();
  await items.return!();
  assert.equal((await next).done, true);
  gate.resolve();
  await network.settle();
  assert.deepEqual([closed, served(b)], [1, 0]);
});

Deno.test("a node that calls itself closes its sources as well", async () => {
  const { network, b } = nodes();
  await using _ = network;
  let closed = 0;
  serve(b, () => new ReadableStream({ cancel: () => void closed++ }));
  const items = b.layer.client(feed).follow();
  void items.next();
  await network.settle();
  await items.return!();
  await network.settle();
  assert.deepEqual([closed, served(b)], [1, 0]);
});

Deno.test("a stream by name is let go while it waits, and before anybody serves it", async () => {
  const { network, a, b } = nodes();
  await using _ = network;
  let closed = 0;
  const early = a.layer.stream("feed", "follow", undefined)[Symbol.asyncIterator]();
  const first = early.next();
  await network.settle();
  await early.return!();
  assert.equal((await first).done, true);
  serve(b, () => new ReadableStream({ cancel: () => void closed++ }));
  await network.settle();
  assert.equal(served(b), 0);
  const items = a.layer.stream("feed", "follow", undefined)[Symbol.asyncIterator]();
  const next = items.next();
  await network.settle();
  await items.return!();
  assert.equal((await next).done, true);
  await network.settle();
  assert.deepEqual([closed, served(b)], [1, 0]);
});

Deno.test("the source of an upload is closed once the call is over, though it is silent", async () => {
  for (const middleware of [false, true]) {
    const { network, a, b } = nodes();
    await using _ = network;
    if (middleware) a.layer.use((_call, next) => next());
    const answered = Promise.withResolvers<number>();
    serve(b, () => [], () => answered.promise);
    await network.settle();
    let closed = 0;
    const upload = new ReadableStream<string>({ cancel: () => void closed++ });
    const call = a.layer.client(feed).load(undefined, upload);
    await network.settle();
    assert.equal(closed, 0);
    answered.resolve(5);
    assert.equal(await call, 5);
    await network.settle();
    assert.equal(closed, 1);
  }
});

Deno.test("a source that middleware puts aside is closed with what stands in its place", async () => {
  const { network, a, b } = nodes();
  await using _ = network;
  let closed = 0;
  let answer = () => ["other"];
  b.layer.use(async (_call, next) => (await next(), answer()));
  serve(b, () => new ReadableStream({ cancel: () => void closed++ }));
  await network.settle();
  const client = a.layer.client(feed);
  assert.deepEqual(await Array.fromAsync(client.follow()), ["other"]);
  await network.settle();
  assert.equal(closed, 1);
  answer = () => {
    throw new Error("no");
  };
  await assert.rejects(Array.fromAsync(client.follow()), { code: "internal" });
  await network.settle();
  assert.deepEqual([closed, served(b)], [2, 0]);
});

Deno.test("an item that its schema refuses fails the stream, though its source does not close", async () => {
  const { network, a, b } = nodes();
  await using _ = network;
  serve(b, () => ({
    [Symbol.asyncIterator]: () => ({
      next: () => Promise.resolve({ done: false, value: 5 as never }),
      return: () => never,
    }),
  }));
  await network.settle();
  await assert.rejects(Array.fromAsync(a.layer.client(feed).follow()), { code: "internal" });
});

Deno.test("what middleware runs around next is seen by each step of generators on both sides", async () => {
  const { network, a, b } = nodes();
  await using _ = network;
  const storage = new AsyncLocalStorage<string>();
  const running = (name: string): Middleware => (_call, next) => storage.run(name, next);
  const seen: unknown[] = [];
  const noting: Middleware = async (call, next) => {
    const answer = await next();
    if (call.kind !== "stream") return answer;
    return (async function* () {
      for await (const item of answer as AsyncIterable<unknown>) {
        seen.push(`${call.side} ${storage.getStore()}`);
        yield item;
      }
    })();
  };
  a.layer.use(running("client"));
  a.layer.use(noting);
  b.layer.use(running("server"));
  b.layer.use(noting);
  const handlers: Handlers<typeof feed> = {
    async *follow() {
      for (let i = 0; i < 3; i++) {
        await Promise.resolve();
        yield `${storage.getStore()}`;
      }
    },
    async load(_, { upload }) {
      let count = 0;
      for await (const item of upload) if (item === "client") count++;
      return count;
    },
  };
  const serving = b.layer.serve(feed, handlers);
  await network.settle();
  const client = a.layer.client(feed);
  assert.deepEqual(await Array.fromAsync(client.follow()), ["server", "server", "server"]);
  const each = ["server server", "client client"];
  assert.deepEqual(seen.sort(), [...each, ...each, ...each].sort());
  const upload = async function* () {
    for (let i = 0; i < 3; i++) {
      yield `${storage.getStore()}`;
      await Promise.resolve();
    }
  };
  assert.equal(await client.load(undefined, upload()), 3);
  // Also where the call goes on in somebody else's turn: here, of the news that somebody serves it.
  await serving[Symbol.asyncDispose]();
  const early = client.load(undefined, upload());
  await network.settle();
  b.layer.serve(feed, handlers);
  assert.equal(await early, 3);
});
