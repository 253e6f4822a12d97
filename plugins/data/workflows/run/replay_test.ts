import assert from "node:assert/strict";
import fc from "fast-check";
import { encode } from "@mycnet/protocols/codec";
import type { RunRecord, StepRecord } from "../state/records.ts";
import { storedError } from "../state/values.ts";
import { literalsOf, unsafeChange } from "./changes.ts";
import { Replay } from "./replay.ts";
import type { StepSpec, Version } from "./task.ts";

/** The part of a body's `run` that these tests need. */
interface Run {
  step(name: string, spec?: Partial<StepSpec>): Promise<unknown>;
  now(name: string): number;
}
type Body = (run: Run) => Promise<unknown>;

/** Drives one execution of a body, on its own copy of the stored steps. */
class Execution {
  readonly steps: StepRecord[];
  readonly replay: Replay;
  /** The steps that wait for an outcome. */
  readonly open: StepRecord[] = [];

  /** @param time what the clock shows during this execution. */
  static async start(body: Body, stored: readonly StepRecord[], time = 0): Promise<Execution> {
    const execution = new Execution(body, stored);
    const { replay } = execution;
    const run: Run = {
      step: (name, spec) => replay.reach({ kind: "step", name, ...spec }, time),
      now: (name) => replay.record({ kind: "now", name }, time, time),
    };
    await replay.start(() => body(run), (error) => replay.fail(error));
    await execution.deliverOutcomes();
    return execution;
  }

  constructor(body: Body, stored: readonly StepRecord[]) {
    this.steps = stored.map((step) => structuredClone(step));
    this.replay = new Replay({ countLiterals: literalsOf(body) } as Version, this.steps);
  }

  get unsafeChange(): string | undefined {
    return unsafeChange(this.replay, {} as RunRecord, this.steps);
  }

  async deliverOutcomes(): Promise<void> {
    for (let turn = this.replay.advance(); turn !== undefined; turn = this.replay.advance()) {
      await turn;
    }
  }

  storeNewSteps(): void {
    for (const { step } of this.replay.opened.splice(0)) {
      if (step.index < 0) step.index = this.steps.push(step) - 1;
      if (step.endedAt === undefined) this.open.push(step);
    }
  }

  settle(step: StepRecord, fails = false): void {
    this.open.splice(this.open.indexOf(step), 1);
    if (fails) step.error = storedError(new Error(`error of ${step.name}`));
    else step.value = encode(`value of ${step.name}`);
    step.endedAt = 1;
    this.replay.ended(step);
  }
}

/**
 * Returns a body of parallel branches with these numbers of steps. Each name has the number of
 * outcomes that all branches have seen, so a different order leads to different steps.
 */
function parallelBody(lengths: readonly number[]): Body {
  return async (run) => {
    const startedAt = run.now("start");
    const seen: unknown[] = [];
    await Promise.all(lengths.map(async (length, branch) => {
      for (let done = 0; done < length; done++) {
        try {
          seen.push(await run.step(`${branch} after ${seen.length}`));
        } catch (error) {
          seen.push((error as Error).message);
        }
      }
    }));
    return { startedAt, seen };
  };
}

interface Ended {
  readonly name: string;
  readonly fails: boolean;
}

/** The model of `parallelBody`: what it has seen and waits for, after outcomes in this order. */
function modelOf(lengths: readonly number[], history: readonly Ended[]) {
  const branches = lengths.map((left, number) => ({ number, left, name: `${number} after 0` }));
  const seen: string[] = [];
  for (const { name, fails } of history) {
    const branch = branches.find((it) => it.left > 0 && it.name === name);
    assert.ok(branch, `the step "${name}" was expected to run, and only once`);
    seen.push(`${fails ? "error" : "value"} of ${name}`);
    branch.left--;
    branch.name = `${branch.number} after ${seen.length}`;
  }
  return { seen, open: branches.filter((it) => it.left > 0).map((it) => it.name) };
}

const anyLengths = fc.array(fc.integer({ min: 1, max: 4 }), { minLength: 1, maxLength: 4 });
/** Which open step ends and how, and what follows. `wait` lets outcomes pile up. */
const anyEvent = fc.record({
  choice: fc.nat(11),
  fails: fc.boolean(),
  next: fc.constantFrom("deliver", "wait", "replay"),
});
const anyEvents = fc.array(anyEvent, { minLength: 16, maxLength: 16 });

Deno.test("a replay at any point sees the recorded order, and repeats no finished step", async () => {
  const property = fc.asyncProperty(anyLengths, anyEvents, async (lengths, events) => {
    const body = parallelBody(lengths);
    const history: Ended[] = [];
    let execution = await Execution.start(body, [], 100);
    execution.storeNewSteps();
    for (const { choice, fails, next } of events) {
      if (execution.open.length === 0) break;
      const step = execution.open[choice % execution.open.length];
      execution.settle(step, fails);
      history.push({ name: step.name, fails });
      if (next === "wait" && execution.open.length > 0) continue;
      if (next === "replay") execution = await Execution.start(body, execution.steps, 200);
      else await execution.deliverOutcomes();
      assert.equal(execution.unsafeChange, undefined);
      execution.storeNewSteps();
      assert.deepEqual(execution.open.map((it) => it.name).sort(), modelOf(lengths, history).open);
    }
    const value = { startedAt: 100, seen: modelOf(lengths, history).seen };
    assert.deepEqual(execution.replay.end, { state: "completed", value });
    const last = await Execution.start(body, execution.steps, 300);
    assert.deepEqual(last.replay.end, { state: "completed", value });
    assert.deepEqual(last.replay.opened, []);
  });
  await fc.assert(property, { numRuns: 200 });
});

/** Runs a body until these steps have ended in this order, and returns its stored steps. */
async function record(body: Body, ...names: string[]): Promise<StepRecord[]> {
  const execution = await Execution.start(body, []);
  execution.storeNewSteps();
  for (const name of names) {
    execution.settle(execution.open.find((it) => it.name === name)!);
    await execution.deliverOutcomes();
    execution.storeNewSteps();
  }
  return execution.steps;
}

Deno.test("a replayed race has the recorded winner, although all its steps have ended", async () => {
  const names = ["a", "b", "c"];
  const body: Body = (run) => Promise.race(names.map((name) => run.step(name)));
  const anyOrder = fc.shuffledSubarray(names, { minLength: names.length });
  await fc.assert(fc.asyncProperty(anyOrder, async (order) => {
    const { replay } = await Execution.start(body, await record(body, ...order));
    assert.deepEqual(replay.end, { state: "completed", value: `value of ${order[0]}` });
  }));
});

Deno.test("a replay reports the changes of code that are unsafe for a run", async () => {
  const options = { undo() {} };
  const stored = await record(
    async (run) => {
      await run.step("reserve", { options });
      await run.step("charge");
    },
    "reserve",
    "charge",
  );
  const changeOf = async (body: Body) => (await Execution.start(body, stored)).unsafeChange ?? "";

  assert.match(await changeOf((run) => run.step("reserve")), /has lost its undo/);
  assert.match(await changeOf((run) => run.step("reserve", { kind: "job" })), /is now run.job/);
  assert.match(await changeOf((run) => run.step("charge")), /has an undo, but was removed/);
  assert.match(await changeOf(() => Promise.reject(new Error("no"))), /throws before it reaches/);
  const added: Body = async (run) => {
    await run.step("reserve", { options });
    await run.step("check");
    await run.step("charge");
  };
  assert.equal(await changeOf(added), "");
});
