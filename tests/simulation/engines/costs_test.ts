// What a job and a run add to the log.
import assert from "node:assert/strict";
import { decodeChange } from "@mycnet/protocols/sessions";
import { backups } from "../../../plugin.ts";
import { ChangeBatch } from "../../../plugins/data/shards/store/replication/change_batch.ts";
import { readBlocks } from "../../../plugins/shared/backup/file.ts";
import { many } from "../queues/fixture.ts";
import { flow, queueOf, test, workflowOf } from "../workflows/fixture.ts";

const jobs = queueOf({ keep: { count: 1 } });
const text = "x".repeat(100);

/** Counts the log entries of all shards until disposed. */
class EntryCounter implements Disposable {
  entries = 0;
  bytes = 0;
  readonly keys: string[] = [];
  readonly #encode = ChangeBatch.prototype.encode;

  constructor() {
    const encode = this.#encode;
    const count = (entry: Uint8Array) => {
      this.entries++;
      this.bytes += entry.length;
      this.keys.push(...decodeChange(entry).rows.map((it) => it.key));
      return entry;
    };
    ChangeBatch.prototype.encode = function () {
      return count(encode.call(this));
    };
  }

  /** Asserts upper bounds for each of so many operations. `keys` counts the distinct rows. */
  assertAtMost(operations: number, limits: Record<string, number>): void {
    const { entries, bytes, keys } = this;
    const totals = { entries, bytes, rows: keys.length, keys: new Set(keys).size };
    for (const [name, limit] of Object.entries(limits)) {
      const each = totals[name] / operations;
      assert.ok(each <= limit, `${name}: ${each} for each, and not at most ${limit}`);
    }
  }

  [Symbol.dispose](): void {
    ChangeBatch.prototype.encode = this.#encode;
  }
}

/** Adds 1,024 jobs, and returns when the retention has deleted them. */
async function runJobs({ sim, node }, optionsOf = (_at: number) => ({})): Promise<void> {
  await node.work(jobs, () => {}, { concurrency: 256 }).whenReady();
  for (let batch = 0; batch < 4; batch++) {
    const batchOptions = (at: number) => ({ input: text, ...optionsOf(256 * batch + at) });
    await node.queue(jobs).addMany(many(256, batchOptions));
  }
  await sim.run(10_000);
  const { counts, totals } = await node.queue(jobs).status();
  assert.deepEqual([totals.completed, counts.completed], [1024, 1]);
}

async function takeSteps(count: number, run): Promise<void> {
  for (let at = 0; at < count; at++) await run.step(`${at}`, () => {});
}

/** Runs 256 workflows of three steps at once. */
async function runWorkflows({ node }): Promise<void> {
  await node.host(workflowOf(), takeSteps).whenReady();
  await Promise.all(
    many(256).map(async ({ input }) => (await node.workflow(flow, `${input}`).start(3)).result()),
  );
}

test("a job takes less than one row, from its addition to its deletion", async (it) => {
  using counter = new EntryCounter();
  await runJobs(it);
  counter.assertAtMost(1024, { rows: 0.7, keys: 0.2, bytes: 850, entries: 0.02 });
});

test("a job with an id takes its own rows, and almost none for indexes", async (it) => {
  using counter = new EntryCounter();
  await runJobs(it, (at) => ({ id: `job ${at}` }));
  counter.assertAtMost(1024, { rows: 5.1, keys: 2.2, bytes: 950, entries: 0.02 });
});

test("a run of three steps takes under eight rows, with three distinct keys", async (it) => {
  using counter = new EntryCounter();
  await runWorkflows(it);
  counter.assertAtMost(256, { rows: 7.5, keys: 3.2, bytes: 950, entries: 0.3 });
});

test("each step of a long run takes one entry with about one row", async (it) => {
  await it.node.host(flow, takeSteps).whenReady();
  using counter = new EntryCounter();
  await (await it.run.start(200)).result();
  counter.assertAtMost(200, { rows: 1.2, keys: 0.15, bytes: 330, entries: 1.05 });
});

test("a backup has single rows, with which jobs and runs go on", async (it) => {
  const { node } = it;
  const queue = node.queue(jobs);
  const added = await queue.addMany(many(50));
  const run = await it.start(async (_, run) => {
    for (let at = 0; at < 15; at++) await run.step(`${at}`, it.effect(`${at}`));
    await run.signal("go");
    await run.step("last", it.effect("last"));
  });
  await it.until("waiting");
  const file = await Array.fromAsync(node.get(backups).take());
  const keys = [];
  for await (const { block } of readBlocks(file, "the file", undefined)) {
    if (block.kind === "sessions") keys.push(...block.sessions.map(([key]) => key));
  }
  assert.equal(keys.filter((key) => /\/(job|waiting\/2)\//.test(key)).length, 2 * added.length);
  assert.deepEqual(keys.filter((key) => key.includes("*")), []);

  await node.get(backups).restore(() => file, { overwrite: true });
  added.push(...await queue.addMany(many(5)));
  const order = [];
  node.work(jobs, (_, { id }) => void order.push(id));
  await queue.result(added.at(-1).id);
  assert.deepEqual(order, added.map(({ id }) => id));
  await run.signal("go", null);
  await run.result();
  assert.equal(it.ran.length, 16);
});
