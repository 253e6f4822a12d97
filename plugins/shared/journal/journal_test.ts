import assert from "node:assert/strict";
import { type Store, store } from "../../../core/contracts/store.ts";
import { codeOf } from "../../../core/kernel/errors.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { kernelNode, type NodeContext } from "../../../simulator/node.ts";
import { Random } from "../../../simulator/random.ts";
import { simulate } from "../../../simulator/simulate.ts";
import type { Simulation } from "../../../simulator/simulation.ts";
import { GroupWriter } from "./group.ts";
import { Journal, maxWaitingBytes } from "./journal.ts";

/**
 * Counts records and their bytes, and keeps both in a journal: record `n` is the number n, with some
 * bytes behind it.
 */
class Counter {
  /** The number of the next record. */
  next = 0;
  bytes = 0;
  /** Up to where its writer was told that it is on disk. */
  durable = 0;
  readonly journal: Journal;

  private constructor(journal: Journal) {
    this.journal = journal;
  }

  static async open(store: Store, host: Host, segmentBytes = 4096): Promise<Counter> {
    let next = 0;
    let bytes = 0;
    let counter: Counter | undefined = undefined;
    const journal = await Journal.open(store, host, {
      name: "count",
      remedy: "Begin anew.",
      segmentBytes,
      replay(record) {
        const [kind, number, sum] = new Uint32Array(record.slice(0, 12).buffer);
        if (kind === 0) return;
        if (kind === 2) return void ([next, bytes] = [number!, sum!]);
        assert.ok(next === 0 || next === number, `${number} after ${next}`);
        assert.ok(record.subarray(12).every((it) => it === number! % 251 + 1));
        next = number! + 1;
        bytes += record.length;
      },
      summary: () => new Uint8Array(new Uint32Array([2, counter!.next, counter!.bytes]).buffer),
    });
    counter = new Counter(journal);
    counter.next = counter.durable = next;
    counter.bytes = bytes;
    return counter;
  }

  append(bytes = 0): void {
    const record = new Uint8Array(12 + bytes).fill(this.next % 251 + 1);
    record.set(new Uint8Array(new Uint32Array([1, this.next, 0]).buffer));
    this.journal.append(record);
    this.next++;
    this.bytes += record.length;
  }

  async sync(): Promise<void> {
    const { next } = this;
    await this.journal.synced();
    this.durable = Math.max(this.durable, next);
  }
}

async function withStore(sim: Simulation) {
  const start = async (host: Host, context: NodeContext) => {
    const node = await kernelNode([{ id: "disk", plugin: context.store }])(host, context);
    return { ...node, host };
  };
  const node = await sim.node("a", start);
  const open = (segmentBytes?: number) =>
    Counter.open(node.value.kernel.get(store), node.value.host, segmentBytes);
  return { node, open, files: () => node.value.kernel.get(store).list() };
}

Deno.test("what was told to be on disk survives every crash, and of the rest a beginning", async () => {
  let lost = 0;
  let kept = 0;
  let failed = 0;
  for (let seed = 0; seed < 150; seed++) {
    await simulate({ seed, runs: 1 }, async (sim) => {
      const random = new Random(seed);
      const { node, open } = await withStore(sim);
      let counter = await open();
      const sums = [0];
      for (let life = 0; life < 6; life++) {
        const groups = random.below(12);
        for (let group = 0; group < groups; group++) {
          for (let left = random.below(8); left >= 0; left--) {
            counter.append(random.below(random.chance(0.1) ? 6000 : 300));
            sums[counter.next] = counter.bytes;
          }
          if (random.chance(0.7)) await counter.sync();
          else counter.sync().catch(() => {});
          if (random.chance(0.2)) await counter.journal.drop(counter.journal.segment);
        }
        await sim.run(random.float() * 6);
        const { next, durable } = counter;
        if (random.chance(0.3)) {
          // A segment that cannot be reserved is waited for; a write that fails is the end.
          counter.append();
          sums[counter.next] = counter.bytes;
          node.disk.failing = true;
          const outcome = counter.sync().then(() => undefined, codeOf);
          await sim.run(50);
          node.disk.failing = false;
          if (await outcome === "unavailable") {
            failed++;
            assert.throws(() => counter.append(), (error) => codeOf(error) === "unavailable");
          }
          await counter.journal[Symbol.asyncDispose]();
        } else {
          sim.crash("a", { loseUnsynced: random.chance(0.7) });
          await sim.restart("a");
        }
        counter = await open();
        assert.ok(counter.next >= durable && counter.next <= next + 1);
        assert.equal(counter.bytes, sums[counter.next]);
        lost += next - counter.next;
        kept += counter.next - durable;
      }
    });
  }
  assert.ok(lost > 100 && kept > 100 && failed > 100, `${lost} ${kept} ${failed}`);
});

Deno.test("what a crash left of a write is no damage, whatever was in it and whatever comes after", async () => {
  // Looks like groups of this journal to whoever does not know its identity.
  const forged = new Uint8Array(8192);
  for (let at = 476; at < 7500; at += 512) {
    forged.set(new GroupWriter().add(new Uint8Array(9)).finish(1n, 99), at);
  }
  let torn = 0;
  for (let seed = 0; seed < 40; seed++) {
    await simulate({ seed, runs: 1 }, async (sim) => {
      const { node, open } = await withStore(sim);
      for (let life = 0; life < 4; life++) {
        const counter = await open();
        assert.equal(counter.next, life);
        counter.append();
        await counter.sync();
        counter.journal.append(forged); // Too long for this segment.
        await sim.run(3);
        sim.crash("a");
        await sim.restart("a");
        if (node.disk.peek("count-00000002.journal")?.some((it) => it !== 0)) torn++;
      }
    });
  }
  assert.ok(torn > 10);
});

Deno.test("a full disk stops writers, loses nothing, and lets them go on once there is room", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { node, open } = await withStore(sim);
    const counter = await open();
    counter.append(3000);
    await counter.sync();
    await sim.run(10);
    node.disk.full = true;
    let done = 0;
    const writes = Array.from({ length: 5 }, () => {
      counter.append(3000);
      return counter.sync().then(() => done++);
    });
    await sim.run(10_000);
    assert.ok(done < 5);
    node.disk.full = false;
    await Promise.all(writes);
    sim.crash("a");
    await sim.restart("a");
    assert.equal((await open()).next, 6);
  });
});

Deno.test("a journal that waits for room can be closed, and its writers hear of it", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { node, open } = await withStore(sim);
    const counter = await open();
    node.disk.full = true;
    counter.append();
    const writing = assert.rejects(counter.sync(), (error) => codeOf(error) === "closed");
    await sim.run(10);
    await counter.journal[Symbol.asyncDispose]();
    await writing;
    assert.throws(() => counter.append(), (error) => codeOf(error) === "closed");
  });
});

Deno.test("damage is told by its place wherever whole records follow, and cut off at the end", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const { node, open, files } = await withStore(sim);
    let counter = await open();
    for (let i = 0; i < 12; i++) {
      counter.append(700);
      await counter.sync();
    }
    await counter.journal[Symbol.asyncDispose]();
    const disk = node.value.kernel.get(store);
    const names = (await files()).filter((it) => it.endsWith(".journal"));
    const last = names.findLast((it) => node.disk.peek(it)!.some((byte) => byte !== 0))!;
    assert.ok(names.indexOf(last) >= 2);
    for (const name of names.slice(0, names.indexOf(last) + 1)) {
      const whole = node.disk.peek(name)!;
      for (let at = 4; at < whole.length; at += 512) {
        if (whole[at] === 0) continue;
        const broken = whole.slice();
        broken[at]! ^= 1;
        await disk.write(name, broken);
        const end = whole.findLastIndex((byte) => byte !== 0);
        if (name === last && end - at < 1024) {
          counter = await open();
          assert.equal(counter.next, 11);
          await counter.journal[Symbol.asyncDispose]();
        } else {
          await assert.rejects(open(), (error: Error) => {
            assert.equal(codeOf(error), "corrupted");
            const place = Number(/at byte (\d+)/.exec(error.message)?.[1]);
            return error.message.includes(name) && place <= at && place > at - 1536;
          });
        }
        await disk.write(name, whole);
      }
    }
    await disk.remove(names[1]!);
    await assert.rejects(open(), (error) => codeOf(error) === "corrupted");
  });
});

Deno.test("a journal is open once at a time, and what waits for the disk has a bound", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const { open } = await withStore(sim);
    const { journal } = await open();
    await assert.rejects(open(), (error) => codeOf(error) === "already_exists");
    const large = new Uint8Array(maxWaitingBytes / 2);
    journal.append(large);
    journal.append(large);
    assert.throws(() => journal.append(new Uint8Array(1)), (e) => codeOf(e) === "overloaded");
  });
});

Deno.test("a removal that fails after the file is gone is not taken for damage", async () => {
  await simulate({ runs: 1, seed: 1 }, async (sim) => {
    const { node, open } = await withStore(sim);
    const counter = await open();
    await using journal = counter.journal;
    while (journal.segment < 3) {
      counter.append(1000);
      await counter.sync();
    }
    const stores = Object.getPrototypeOf(node.value.kernel.get(store));
    const { remove } = stores;
    stores.remove = async function (name: string) {
      await remove.call(this, name);
      throw new Error("the directory cannot be synced");
    };
    await assert.rejects(journal.drop(3).finally(() => stores.remove = remove), /synced/);
    await journal.reread(() => {});
    await journal.drop(3);
    assert.equal(journal.firstSegment, 3);
  });
});
