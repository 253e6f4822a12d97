import assert from "node:assert/strict";
import fc from "fast-check";
import type { JobState } from "../../../../core/contracts/queues.ts";
import { BundledRows } from "../../shards/engines/bundles.ts";
import { FakeShardRows } from "../../shards/engines/fakes.ts";
import { type NewJob, priorities, type QueueSettings, settingsOf } from "../../shared/jobs.ts";
import { Table } from "../../shards/engines/table.ts";
import { addJob } from "./adding.ts";
import { endAttempt } from "./ending.ts";
import { stateOf } from "./place.ts";
import { startJob } from "./starting.ts";
import { ModelQueue } from "./fakes.ts";
import { jobLayout, queueBundling } from "./jobs.ts";
import { Queue } from "./queue.ts";

const anySettings = fc.record({
  version: fc.constant(1),
  concurrency: fc.constantFrom(1, 3, 100),
  attempts: fc.integer({ min: 1, max: 3 }),
  backoffMs: fc.constantFrom(1000, 4000),
  perKey: fc.record({ concurrency: fc.integer({ min: 1, max: 3 }) }),
  deduplicateMs: fc.constantFrom(0, 3000, 20_000),
  keepCount: fc.constantFrom(0, 1, 100),
  keepMs: fc.constantFrom(0, 8000, 60_000),
  maxWaiting: fc.constant(1000),
}).map((it) => ({ ...it, keepFailed: { count: it.keepCount, ms: it.keepMs } }));

const anyJob = fc.record({
  id: fc.constantFrom(undefined, undefined, "a", "b", "c"),
  key: fc.constantFrom(undefined, "k", "k", "k/1"),
  priority: fc.constantFrom(undefined, ...priorities),
  delayMs: fc.constantFrom(undefined, undefined, undefined, 1000, 5000),
  version: fc.constant(1),
  // The large input gets a row of its own.
  input: fc.constantFrom(Uint8Array.of(1), new Uint8Array(1100).fill(2)),
});

type EndKind = Parameters<ModelQueue["end"]>[1];

/** Applies each operation to a queue and to its model, and compares their answers. */
class Comparison {
  readonly rows = new FakeShardRows();
  readonly model: ModelQueue;
  readonly #settings: QueueSettings;
  readonly #ids = new Set<string>();
  #queue: Queue;
  #tokens = 0;

  constructor(settings: QueueSettings) {
    this.#settings = settings;
    this.model = new ModelQueue(settings);
    this.#queue = this.#open();
  }

  add(job: NewJob): void {
    const { id, duplicate } = addJob(this.#queue, job, this.model.time);
    if (job.id === undefined) assert.ok(!this.#ids.has(id), "a generated id is new");
    else assert.equal(id, job.id);
    this.#ids.add(id);
    assert.equal(duplicate, !this.model.add(id, job));
  }

  take(): void {
    const token = this.#tokens++;
    const worker = { id: `worker ${token % 2}`, node: "n", generation: 1, silenceMs: 1000 };
    const job = startJob(this.#queue, { token: `${token}`, worker, request: 1 }, {
      suspects: { held: 0 },
      reader: "v1",
      version: 1,
    }, this.model.time);
    assert.ok(job !== "skipped");
    assert.equal(job?.id, this.model.take()?.id);
  }

  end(choice: number, kind: EndKind): void {
    const job = pick(this.model.inState("running"), choice);
    if (job === undefined) return;
    endAttempt(this.#queue, this.#queue.get(job.id)!, { kind, reason: "test" }, this.model.time, 1);
    this.model.end(job, kind);
  }

  operate(choice: number, operation: "cancel" | "retry"): void {
    const job = pick([...this.model.jobs.values()], choice);
    if (job === undefined) return;
    const isAccepted = this.#queue[operation](this.#queue.get(job.id)!, this.model.time);
    assert.equal(isAccepted, this.model[operation](job));
  }

  advance(ms: number): void {
    this.model.advance(ms);
    const { time } = this.model;
    let next = time;
    for (let ticks = 0; next <= time; ticks++) {
      assert.ok(ticks < 1000, "the timed work ends");
      next = this.#queue.tick(time);
    }
    for (const job of this.model.inState("delayed")) assert.ok(next <= job.at, "it wakes in time");
  }

  flush(): void {
    this.#queue.flush();
  }

  reopen(): void {
    this.flush();
    this.#queue = this.#open();
  }

  assertSameState(): void {
    const queue = this.#queue;
    for (const id of this.#ids) {
      const job = queue.get(id);
      const expected = this.model.jobs.get(id);
      assert.equal(job && stateOf(job), expected?.state, `the state of ${id}`);
      assert.equal(job?.attempts, expected?.attempts, `the attempts of ${id}`);
      assert.equal(job && queue.jobs.inputOf(job).length, expected?.added.input.length);
    }
    for (const [state, count] of Object.entries(queue.meta.counts)) {
      assert.equal(count, this.model.inState(state as JobState).length, `the ${state} jobs`);
    }
    assert.deepEqual({ ...queue.meta.totals }, this.model.totals);
  }

  #open(): Queue {
    const rows = new BundledRows(this.rows, queueBundling);
    return new Queue(new Table(rows, "mail", [jobLayout]), this.#settings);
  }
}

function pick<T>(items: readonly T[], choice: number): T | undefined {
  return items[choice % items.length];
}

/** An operation, as the name of a method of `Comparison` and its arguments. */
function operation(weight: number, method: keyof Comparison, ...args: fc.Arbitrary<unknown>[]) {
  return { weight, arbitrary: fc.record({ method: fc.constant(method), args: fc.tuple(...args) }) };
}

const anyEndKind = fc.constantFrom("completed", "failed", "failed", "fatal", "released");
const anyOperations = fc.array(
  fc.oneof(
    operation(5, "add", anyJob),
    operation(5, "take"),
    operation(4, "end", fc.nat(20), anyEndKind),
    operation(3, "operate", fc.nat(20), fc.constantFrom("cancel", "retry")),
    operation(3, "advance", fc.constantFrom(0, 999, 1000, 3000, 5000)),
    operation(2, "flush"),
    operation(1, "reopen"),
  ),
  { maxLength: 80, size: "max" },
);

/** Runs random operations, and calls `afterEach` and `atEnd` for further work. */
function assertProperty(
  hooks: { afterEach?(it: Comparison): void; atEnd?(it: Comparison): void },
): void {
  const property = fc.property(anySettings, anyOperations, (settings, operations) => {
    const comparison = new Comparison(settings);
    for (const { method, args } of operations) {
      Reflect.apply(comparison[method] as () => void, comparison, args);
      hooks.afterEach?.(comparison);
      comparison.assertSameState();
    }
    hooks.atEnd?.(comparison);
  });
  fc.assert(property, { numRuns: 300 });
}

Deno.test("a queue starts, retries, deduplicates and deletes the same jobs as its model", () => {
  assertProperty({});
});

Deno.test("reopening a queue from its rows after every operation changes nothing", () => {
  assertProperty({ afterEach: (comparison) => comparison.reopen() });
});

Deno.test("every job can finish, and only the row meta outlasts the retention", () => {
  assertProperty({
    atEnd(comparison) {
      for (let rounds = 0; rounds === 0 || comparison.model.jobs.size > 0; rounds++) {
        comparison.take();
        comparison.end(0, "completed");
        comparison.advance(60_000);
      }
      comparison.reopen();
      comparison.assertSameState();
      assert.deepEqual(comparison.rows.keys.filter((key) => key !== "mail/meta"), []);
    },
  });
});

Deno.test("a finished job's id is a duplicate until exactly the end of its period", () => {
  const settings = settingsOf({ queue: { version: 1, deduplicateFor: "3s" } });
  const queue = new Queue(new Table(new FakeShardRows(), "mail", [jobLayout]), settings);
  const job = { id: "a", version: 1, input: Uint8Array.of(1) };
  addJob(queue, job, 1000);
  queue.cancel(queue.get("a")!, 1000);
  assert.equal(addJob(queue, job, 3999).duplicate, true);
  assert.equal(addJob(queue, job, 4000).duplicate, false);
});
