/** The streams that a page follows through a gateway, each with the check of its promise. */
import assert from "node:assert/strict";
import { z } from "zod";
import { client, type ClientOptions, queue, sessions, topic } from "../../../client/mod.ts";
import {
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
  type Node,
} from "../../../mod.ts";
import { sleep } from "./lane.ts";

/** Each stream has the numbers from 1 to this, one a second. */
const last = 40;
const numbers = Array.from({ length: last }, (_, at) => at + 1);
const bytes = z.instanceof(Uint8Array);

const counter = defineTable("counter", { state: z.object({ n: z.int() }), shards: 1 });
const count = defineQueue("count", { version: 1, input: z.null(), output: z.int() });
const room = defineSession("room", {
  version: 1,
  shards: 1,
  state: z.null(),
  events: z.int(),
  methods: { say: { input: z.int(), output: z.void() } },
});
const ticks = defineTopic("ticks.{clock}", z.int());
const files = defineService("files", {
  version: 1,
  methods: {
    read: { input: z.void(), stream: bytes, idempotent: true },
    write: { input: z.void(), upload: bytes, output: z.void() },
  },
});

/** The names that the gateway publishes. */
export const published = ["counter", "count", "room", "ticks", "files"];

/** The application that the servers run, and what its handlers have seen. */
export class Site {
  isAllowed = true;
  readonly stored: number[][] = [];

  serve(node: Node): void {
    const options = { authorize: () => this.isAllowed };
    node.host(counter, {}, options);
    node.host(room, { create: () => null, say: (n, { publish }) => publish(n) }, options);
    node.serveTopic(ticks, options);
    node.work(count, async (_, { progress }) => {
      for await (const n of slowNumbers()) progress(n);
      return last;
    }, options);
    node.serve(files, {
      async *read() {
        for await (const n of slowNumbers()) yield Uint8Array.of(n);
      },
      write: async (_, { upload }) => {
        this.stored.push((await Array.fromAsync(upload)).flatMap((it) => [...it]));
      },
    }, options);
  }

  /** Changes the record, and publishes the events and the values. */
  async produce(node: Node): Promise<void> {
    const patient = { timeout: "1m" };
    const each = async (write: (n: number) => Promise<unknown>): Promise<void> => {
      for await (const n of slowNumbers()) await write(n);
    };
    await Promise.all([
      each((n) => node.table(counter).put("c", { n }, patient)),
      each((n) => node.session(room, "r").say(n, patient)),
      each((n) => node.publish(ticks, { clock: "wall" }, n)),
    ]);
  }
}

async function* slowNumbers(): AsyncGenerator<number> {
  for (const n of numbers) {
    await sleep(1000);
    yield n;
  }
}

/** What a page has got of one stream. */
export interface Seen {
  readonly items: unknown[];
  isOver: boolean;
  error?: Error & { code: string };
}

export interface PageStream {
  readonly name: string;
  readonly promise: string;
  follow(base: string, options: ClientOptions, items: unknown[]): Promise<void>;
  check(seen: Seen, site: Site): void;
}

function assertGoesOn({ isOver, error }: Seen): void {
  assert.ok(!isOver, `it has ended: ${error?.message}`);
}

function assertEachOnceOrGap(seen: Seen): void {
  assertGoesOn(seen);
  let previous = 0;
  let isAfterGap = false;
  for (const item of seen.items) {
    if (item !== "gap") {
      assert.ok(isAfterGap ? item > previous : item === previous + 1, seen.items.join());
      previous = item;
    }
    isAfterGap = item === "gap";
  }
  assert.ok(previous === last || isAfterGap, seen.items.join());
}

export const pageStreams: readonly PageStream[] = [{
  name: "record",
  promise: "It goes on, never goes back, and reaches the latest value.",
  async follow(base, options, items) {
    const record = sessions<typeof counter>(`${base}/counter`, options)("c");
    for await (const it of record.watch()) items.push(it?.n ?? 0);
  },
  check(seen) {
    assertGoesOn(seen);
    assert.deepEqual(seen.items, seen.items.toSorted((a, b) => a - b));
    assert.equal(seen.items.at(-1), last);
  },
}, {
  name: "job",
  promise: "It goes on, and ends with the job's result.",
  async follow(base, options, items) {
    const { add, watch } = queue<typeof count>(`${base}/count`, options);
    for await (const it of watch((await add(null)).id)) items.push(it);
  },
  check({ items, error }) {
    assert.ifError(error);
    assert.ok(items.some((it) => it.state === "running" && it.progress > 0));
    assert.deepEqual([items.at(-1).state, items.at(-1).result], ["completed", last]);
  },
}, {
  name: "session",
  promise: "It goes on, with each event once or a reported gap.",
  async follow(base, options, items) {
    const { subscribe } = sessions<typeof room>(`${base}/room`, options)("r");
    for await (const it of subscribe({}, { onGap: () => items.push("gap") })) items.push(it.value);
  },
  check: assertEachOnceOrGap,
}, {
  name: "topic",
  promise: "It goes on, with each value once or a reported gap.",
  async follow(base, options, items) {
    const { subscribe } = topic<typeof ticks>(`${base}/ticks`, options);
    const onGap = () => items.push("gap");
    for await (const it of subscribe({ clock: "wall" }, { onGap })) items.push(it.value);
  },
  check: assertEachOnceOrGap,
}, {
  name: "download",
  promise: "It is complete, or it throws.",
  async follow(base, options, items) {
    const { read } = client<typeof files>(`${base}/files`, options);
    for await (const chunk of await read(undefined, { as: "stream" })) items.push(...chunk);
  },
  check({ items, isOver, error }) {
    assert.ok(isOver);
    if (error === undefined) assert.deepEqual(items, numbers);
  },
}, {
  name: "upload",
  promise: "Its handler gets the whole file, or an error.",
  async follow(base, options) {
    const source = slowNumbers();
    const file = new ReadableStream({
      type: "bytes",
      async pull(controller) {
        const { done, value } = await source.next();
        if (done) controller.close();
        else controller.enqueue(Uint8Array.of(value));
      },
    });
    await client<typeof files>(`${base}/files`, options).write(undefined, file);
  },
  check({ isOver, error }, { stored }) {
    assert.ok(isOver);
    if (error === undefined || stored.length > 0) assert.deepEqual(stored, [numbers]);
  },
}];
