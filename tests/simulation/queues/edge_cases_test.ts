// Queues at their limits, and through reloads, restores, deploys and clock jumps.
import assert from "node:assert/strict";
import { z } from "zod";
import { backups } from "../../../plugin.ts";
import { Table } from "../../../plugins/data/shards/engines/table.ts";
import { many, queueOf, sleep, test } from "./fixture.ts";
import { restartPlugins } from "../../harness/reload.ts";

test("a clock that was ahead does not stop retention", { keep: { count: 2 } }, async (it) => {
  const { sim, queue, work } = it;
  work();
  for (const days of [365, -365]) {
    sim.clock("a").step(days * 86_400_000);
    await queue.addMany(many(10));
    await sim.run(7000);
  }
  assert.equal((await queue.status()).counts.completed, 2);
});

const perKey = { rate: { limit: 1, per: "2s" } };
test(
  "a job that waits for its key's rate avoids the worker that refused it",
  { perKey },
  async (it) => {
    const { sim, node, queue, work } = it;
    const newer = queueOf({ version: 2, perKey });
    work();
    const { id } = await node.queue(newer).add(1, { key: "k" });
    await sim.run(500);
    work(undefined, 1, newer);
    await queue.result(id, { timeout: "20s" });
  },
);

test(
  "a job that many versions refuse does not circle among them",
  {},
  async ({ sim, queue, work }) => {
    let reads = 0;
    const input = z.any().refine(() => ++reads > 100);
    for (let version = 1; version <= 10; version++) work(undefined, 1, queueOf({ version, input }));
    const { id } = await queue.add(1);
    await sim.run(5000);
    assert.ok(reads <= 10, `${reads} reads`);
    work(undefined, 1, queueOf({ version: 11 }));
    await queue.result(id, { timeout: "2m" });
  },
);

for (const where of ["a", "w"]) {
  test(`jobs go on through a reload of node ${where}`, { attempts: 1 }, async (it) => {
    const node = where === "a" ? it.node : (await it.cluster.add(where)).value;
    const queue = node.queue(it.definition);
    node.work(it.definition, (ms, { signal }) => sleep(ms, signal));
    const { id } = await queue.add(8000);
    await it.sim.run(1000);
    await Promise.all([queue.result(id), restartPlugins(node)]);
    await queue.result((await queue.add(0)).id);
  });
}

test("a restore overwrites running jobs with unusual ids and keys", {}, async (it) => {
  const { sim, node, queue, work } = it;
  const ids = ["\0".repeat(128), "__proto__", " ", '"\\', "/staged/x", "\u{10ffff}", "\uffff", "~"];
  await queue.addMany(ids.flatMap((id) => [{ input: 0, key: id }, { input: id, id, key: id }]));
  work((input, { signal }) => sleep(3000, signal).then(() => input), 20);
  await sim.run(500);
  const file = await Array.fromAsync(node.get(backups).take());
  await sim.run(3000);
  const results = Promise.all(ids.map((id) => queue.result(id)));
  await node.get(backups).restore(() => file, { overwrite: true });
  assert.deepEqual(await results, ids);
  assert.partialDeepStrictEqual((await queue.status()).counts, { completed: 16, running: 0 });
});

test(
  "the largest batch runs, with the longest ids, keys and progress",
  {},
  async ({ node, work }) => {
    const definition = queueOf({}, "q".repeat(63));
    const queue = node.queue(definition);
    const name = (at) => `${at}`.padEnd(128, '"');
    const jobs = many(1000, (at) => ({ id: name(at), key: name(at), input: "x".repeat(520) }));
    const escaped = jobs.map(({ id, input }) => {
      id = id.replaceAll('"', "\x01");
      return { id, key: id, input };
    });
    await assert.rejects(queue.addMany(escaped), /can be added together/);
    await Promise.all(escaped.map(({ input, ...options }) => queue.add(input, options)));
    await queue.addMany(jobs);
    work((_, job) => job.progress("x".repeat(1020)), 1000, definition);
    await Promise.all(jobs.map((it) => queue.result(it.id, { timeout: "30s" })));
  },
);

test(
  "many of the largest results arrive at once",
  { keep: { count: 0 } },
  async ({ queue, work, ran }) => {
    const added = await queue.addMany(many(80));
    for (let at = 0; at < 40; at++) work(() => sleep(1000).then(() => new Uint8Array(262_000)), 2);
    await Promise.all(added.map((it) => queue.result(it.id, { timeout: "30s" })));
    assert.equal(ran.length, 80);
  },
);

test("steps that throw halfway lose and repeat nothing", { attempts: 1 }, async (it) => {
  const { sim, node, definition, queue, work, ran } = it;
  const { set } = Table.prototype;
  using _undo = { [Symbol.dispose]: () => Table.prototype.set = set };
  Table.prototype.set = function (...args) {
    if (sim.random.chance(0.03)) throw new Error("planted");
    set.apply(this, args);
  };
  work(undefined, 3);
  const added = [];
  for (let at = 0; at < 90; at++) {
    const add = (to) => to.queue(definition).add(at, { id: `${at}`, key: `${at % 3}` });
    await (at % 2 ? add(node) : node.transaction(add)).then(() => added.push(at), () => {});
  }
  await Promise.all(added.map((it) => queue.result(`${it}`, { timeout: "2m" })));
  const byKey = (all) => Object.groupBy(all, (it) => it % 3);
  assert.deepEqual(byKey(ran), byKey(added));
});

test(
  "a job and its result outlast a restart of the only full node",
  { attempts: 1 },
  async (it) => {
    const { sim, cluster, definition } = it;
    const { value: node } = await cluster.add("w");
    node.work(definition, (ms, { signal }) => sleep(ms, signal));
    const queue = node.queue(definition);
    const result = queue.result((await queue.add(20_000)).id);
    await sim.run(1000);
    await sim.stop("a");
    await sim.run(6000);
    await Promise.all([sim.restart("a"), result]);
  },
);

const wide = Object.fromEntries(
  Array.from({ length: 16 }, (_, at) => [`a_long_field_name_${at}`, 1]),
);
const wideInput = z.object(Object.fromEntries(Object.keys(wide).map((it) => [it, z.int()])));
test("the names of fields do not count against the size of a batch", { input: wideInput }, async (
  { queue },
) => {
  assert.equal((await queue.addMany(Array(1000).fill({ input: wide }))).length, 1000);
});
