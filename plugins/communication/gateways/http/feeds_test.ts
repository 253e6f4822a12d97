import assert from "node:assert/strict";
import type { Services } from "../../../../core/contracts/services.ts";
import { FakeHost } from "../../../../tests/doubles/kernel.ts";
import { CallError } from "../../../../core/kit/failure.ts";
import { feedInterrupted } from "../../../../core/kit/session_call.ts";
import { ItemQueue } from "../../services/items.ts";
import { Feeds } from "./feeds.ts";
import type { StreamItem, StreamItems } from "./stream_item.ts";

/** A `subscribe` call at {@linkcode Room}. */
interface Upstream {
  isAccepted: boolean;
  /** Sends the marker or the next event, if there is one. */
  step(): void;
  fail(error: Error): void;
}

/** One session behind a gateway. The test decides when each subscription makes progress. */
class Room {
  readonly host: FakeHost;
  readonly events: string[] = [];
  readonly open = new Set<Upstream>();
  /** The client of each call. */
  readonly calls: string[] = [];
  readonly refused = new Map<string, CallError>();
  feed: string | undefined = "first owner";
  /** How many of the last events a new subscription can get. */
  retained = Infinity;
  /** How many events the gateway has read. */
  received = 0;
  readonly #feeds: Feeds;

  constructor(seed = 1) {
    this.host = new FakeHost(seed);
    this.#feeds = new Feeds(this.host, { stream: this.#stream } as Services);
  }

  readonly #stream: Services["stream"] = (_service, _method, input, options) => {
    const client = options!.metadata!.client;
    let position = (input as { after?: number }).after ?? this.events.length;
    const items = new ItemQueue<unknown>({
      consumed: (bytes) => this.received += bytes / 2 ** 20,
      abandoned: () => this.open.delete(upstream),
    });
    const upstream: Upstream = {
      isAccepted: false,
      step: () => {
        if (this.refused.has(client) && !upstream.isAccepted) {
          upstream.fail(this.refused.get(client)!);
        } else if (!upstream.isAccepted && position < this.events.length - this.retained) {
          upstream.fail(new CallError("state_lost", "the events are no longer retained"));
        } else if (!upstream.isAccepted) {
          upstream.isAccepted = true;
          if (this.feed !== undefined) options!.shareable!(this.feed);
          options!.subscribed!(position);
        } else if (position < this.events.length) {
          items.push({ value: this.events[position], sequence: ++position }, 2 ** 20);
        }
      },
      fail: (error) => {
        this.open.delete(upstream);
        items.fail(error);
      },
    };
    this.calls.push(client);
    this.open.add(upstream);
    return items;
  };

  follow(client: string, after?: number, more: object = {}): Promise<StreamItems> {
    const options = { key: "k", metadata: { client }, ...more };
    const input = { after };
    return this.#feeds.follow({
      service: "room",
      method: "subscribe",
      input,
      options,
      encoding: 2,
    });
  }

  async join(client: string, after?: number, more?: object): Promise<StreamItems> {
    const items = this.follow(client, after, more);
    await this.settle();
    return await items;
  }

  /** Lets all subscriptions catch up. */
  async settle(): Promise<void> {
    for (let round = 0; round < 3; round++) {
      for (const upstream of this.open) {
        for (let at = 0; at <= this.events.length; at++) upstream.step();
      }
      await this.host.barrier();
    }
  }

  failOver(): void {
    this.feed = this.host.id();
    const { code, details } = feedInterrupted;
    for (const upstream of this.open) {
      if (upstream.isAccepted) upstream.fail(new CallError(code, "moved", { details }));
    }
  }
}

/** Reads in the background. The first item is the position. */
function reading(items: StreamItems | Promise<StreamItems>) {
  const seen = { items: [] as StreamItem[], error: undefined as { code: string } | undefined };
  (async () => {
    const source = await items;
    for (let item = await source.next(); item; item = await source.next()) seen.items.push(item);
  })().catch((error) => seen.error = error);
  return seen;
}

const numbers = ({ items }: { items: StreamItem[] }) => items.map((it) => it.sequence);
const range = (from: number, to: number) =>
  Array.from({ length: to - from + 1 }, (_, i) => from + i);

Deno.test("followers get each event once and in order, whenever they join and whatever lags", async () => {
  for (let seed = 1; seed <= 40; seed++) {
    const room = new Room(seed);
    const below = (limit: number) => Math.floor(room.host.random() * limit);
    const followers = [];
    for (let turn = 0; turn < 200; turn++) {
      const choice = below(100);
      if (choice < 25) room.events.push("x");
      else if (choice < 32) {
        const after = below(2) === 0 ? undefined : below(room.events.length + 1);
        followers.push({
          start: after ?? room.events.length,
          seen: reading(room.follow(`c${turn}`, after)),
        });
      } else if (choice < 33) room.failOver();
      else [...room.open][below(room.open.size)]?.step();
      for (let left = below(6); left > 0; left--) await undefined;
    }
    await room.settle();
    room.events.push("last");
    await room.settle();
    for (const { start, seen } of followers) {
      assert.deepEqual(numbers(seen), range(start, room.events.length), `seed ${seed}`);
    }
    assert.equal(room.open.size, 1, `seed ${seed}`);
  }
});

Deno.test("an event is received and encoded once, and the feed ends with its last follower", async () => {
  const room = new Room();
  const all = [await room.join("ann"), await room.join("bob"), await room.join("cy")];
  const [, bob, cy] = all.map(reading);
  all[0].close();
  room.events.push("a");
  await room.settle();
  assert.deepEqual(room.calls, ["ann", "bob", "cy"]);
  assert.equal(room.received, 1);
  assert.equal(bob.items[1].frame(2), cy.items[1].frame(2));
  for (const it of all) it.close();
  assert.equal(room.open.size, 0);
});

Deno.test("nothing is shared without the owner's id", async () => {
  const room = new Room();
  room.feed = undefined;
  await room.join("ann");
  await room.join("bob");
  assert.equal(room.open.size, 2);
});

Deno.test("after a failover each follower is admitted again, however long that takes", async () => {
  const room = new Room();
  const ann = reading(await room.join("ann"));
  const bob = reading(await room.join("bob"));
  room.refused.set("ann", new CallError("permission_denied", "no"));
  room.refused.set("bob", new CallError("unavailable", "no owner"));
  room.failOver();
  room.events.push("a");
  await room.settle();
  room.refused.delete("bob");
  await room.host.advance(400);
  await room.settle();
  assert.deepEqual([numbers(ann), ann.error?.code], [[0], "permission_denied"]);
  assert.deepEqual([numbers(bob), bob.error], [[0, 1], undefined]);
});

Deno.test("a follower that does not read is bounded, stalls nobody, and misses nothing", async () => {
  const room = new Room();
  const slow = await room.join("slow");
  const fast = reading(await room.join("fast"));
  for (let count = 0; count < 100; count++) {
    room.events.push("x".repeat(128 * 1024));
    await room.settle();
  }
  assert.deepEqual(numbers(fast), range(0, 100));
  assert.ok(room.received <= 101, `${room.received}`);
  assert.ok((slow as unknown as { unreadBytes: number }).unreadBytes < 8.2 * 2 ** 20);
  const late = reading(slow);
  await room.settle();
  assert.deepEqual(numbers(late), range(0, 100));
  assert.equal(room.open.size, 1);
});

for (const joins of ["before", "after"]) {
  Deno.test(`a paused follower keeps its backlog when one that joins ${joins} it drains the feed`, async () => {
    const room = new Room();
    room.retained = 16;
    const slow = await room.join("slow");
    const early = joins === "before" ? await room.join("early") : undefined;
    room.events.push(...Array(64).fill("x".repeat(64 * 1024)));
    await room.settle();
    reading(early ?? await room.join("late"));
    await room.settle();
    const seen = reading(slow);
    await room.settle();
    assert.deepEqual([numbers(seen), seen.error], [range(0, 64), undefined]);
  });
}

Deno.test("a feed that has failed by lagging does not fail a follower that joins later", async () => {
  const room = new Room();
  await room.join("slow");
  room.events.push(...Array(5).fill("x".repeat(64 * 1024)));
  await room.settle();
  for (const upstream of room.open) upstream.fail(new CallError("overloaded", "fell behind"));
  room.events.push("dropped");
  const late = reading(await room.join("late"));
  room.events.push("next");
  await room.settle();
  assert.deepEqual([numbers(late), late.error], [[6, 7], undefined]);
});

Deno.test("the timeout and the signal of a feed's first client end only that client", async () => {
  const room = new Room();
  const ann = reading(await room.join("ann", undefined, { timeout: 50 }));
  const revoked = new AbortController();
  const bob = await room.join("bob", undefined, { signal: revoked.signal });
  const cy = reading(await room.join("cy"));
  await room.host.advance(50);
  room.events.push("a");
  await room.settle();
  revoked.abort(new CallError("unauthenticated", "revoked"));
  assert.equal(ann.error?.code, "deadline_exceeded");
  await assert.rejects(bob.next(), { code: "unauthenticated" });
  assert.deepEqual(numbers(cy), [0, 1]);
});
