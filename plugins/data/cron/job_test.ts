import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import type { TableWrite } from "@mycnet/protocols/coordination";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { runCron } from "./job.ts";
import type { CronContext, CronOptions } from "../../../core/contracts/cron.ts";
import { cronRecords } from "../../shared/coordination/cron_records.ts";
import { JobMonitor } from "./monitor.ts";
import { FakeGroup, ttlMs } from "../../../tests/doubles/coordination.ts";

const hourMs = 3_600_000;

/** Nodes that share a job of every full hour, and who ran it for which hour. */
function cluster(pattern = "0 * * * *", startMs = Date.UTC(2023, 10, 14, 22, 13)) {
  let count = 0;
  const fake = fakeHost();
  const wallTime = () => startMs + fake.now();
  const host = Object.assign(fake, { id: () => `${count++}`, wallTime });
  const group = new FakeGroup(host);
  const ran: string[] = [];
  const join = (
    owner: string,
    options: CronOptions = {},
    work: (context: CronContext) => unknown = () => {},
  ) => {
    const engine = group.node(owner);
    const monitor = new JobMonitor();
    const job = runCron(
      { host, engine, owner, monitor },
      "nightly",
      pattern,
      options,
      (context) => {
        ran.push(`${owner} ${context.at.toISOString().slice(11, 16)} #${context.attempt}`);
        return work(context);
      },
    );
    return { engine, job, monitor };
  };
  const runs = async () => (await cronRecords(group.node("?")))[0]!.runs;
  /** Sets the clock of all nodes, in ms. */
  const step = (byMs: number) => void (startMs += byMs);
  return { host, group, ran, join, runs, step };
}

Deno.test("a job runs on one of the nodes that have it, once for each time", async () => {
  const { host, ran, join, runs } = cluster();
  for (const owner of ["a", "b", "c"]) join(owner);
  await host.advance(3 * hourMs);
  assert.deepEqual(ran.map((it) => it.slice(2)), ["23:00 #1", "00:00 #1", "01:00 #1"]);
  const [last] = await runs();
  assert.equal(last?.state, "done");
  assert.equal(last?.node, ran.at(-1)![0]);
});

Deno.test("a job that failed is recorded with what it said, and runs again at its next time", async () => {
  const { host, ran, join, runs } = cluster();
  join("a", {}, () => {
    throw new Error("no paper");
  });
  await host.advance(2 * hourMs);
  assert.equal(ran.length, 2);
  assert.deepEqual((await runs()).map((it) => [it.state, it.error]), [
    ["failed", "no paper"],
    ["failed", "no paper"],
  ]);
});

Deno.test("a run whose node dies is recorded as lost, and is not begun again", async () => {
  const { host, ran, join, runs } = cluster();
  const a = join(
    "a",
    {},
    ({ signal }) => new Promise((end) => signal.addEventListener("abort", end)),
  );
  await host.advance(hourMs);
  join("b");
  a.engine.cut();
  await host.advance(ttlMs + 1000);
  assert.deepEqual(ran, ["a 23:00 #1"]);
  assert.equal((await runs())[0]?.state, "lost");
  await host.advance(hourMs);
  assert.equal(ran.at(-1), "b 00:00 #1");
});

Deno.test("an idempotent job begins again on another node when its own dies", async () => {
  const { host, ran, join, runs } = cluster();
  const hang = ({ signal }: CronContext) =>
    new Promise((end) => signal.addEventListener("abort", end));
  const a = join("a", { idempotent: true }, hang);
  await host.advance(hourMs);
  join("b", { idempotent: true });
  a.engine.cut();
  await host.advance(ttlMs + 1000);
  assert.deepEqual(ran, ["a 23:00 #1", "b 23:00 #2"]);
  assert.deepEqual((await runs()).map((it) => [it.node, it.state]), [["b", "done"]]);
});

Deno.test("a run that takes longer than the time to the next is not joined by another", async () => {
  const { host, ran, join } = cluster();
  const work = () => host.sleep(1.5 * hourMs);
  join("a", { missed: "once" }, work);
  join("b", { missed: "once" }, work);
  await host.advance(3 * hourMs);
  assert.deepEqual(ran.map((it) => it.slice(2, 7)), ["23:00", "00:00"]);
});

Deno.test("what was missed while no node was there is skipped, or done once", async () => {
  for (const missed of ["skip", "once", undefined] as const) {
    const { host, ran, join } = cluster();
    const first = join("a", { missed });
    await host.advance(hourMs);
    await first.job[Symbol.asyncDispose]();
    await host.advance(5 * hourMs);
    join("b", { missed });
    await host.advance(1000);
    assert.deepEqual(ran.slice(1), missed === "skip" ? [] : ["b 04:00 #1"]);
    await host.advance(hourMs);
    assert.equal(ran.at(-1), "b 05:00 #1");
  }
});

Deno.test("times are those of the zone, over the changes of summer time too", async () => {
  // That night the clock went from 2:00 to 3:00, which was 1:00 UTC.
  const { host, join, ran } = cluster("30 2 * * *", Date.UTC(2024, 2, 30, 23));
  const { job } = join("a", { timeZone: "Europe/Amsterdam" });
  await host.advance(0);
  assert.equal(job.next?.toISOString(), "2024-03-31T01:00:00.000Z");
  await host.advance(3 * hourMs);
  assert.equal(job.next?.toISOString(), "2024-04-01T00:30:00.000Z");
  assert.deepEqual(ran, ["a 01:00 #1"]);
});

Deno.test("a pattern or a zone that is none is refused by name", () => {
  const { host } = cluster();
  const add = (pattern: string, timeZone?: string) => () =>
    runCron(
      { host, engine: new FakeGroup(host).node("a"), owner: "a" },
      "x",
      pattern,
      { timeZone },
      () => {},
    );
  assert.throws(add("61 * * * *"), { code: "invalid_argument", message: /cron: .*61/ });
  assert.throws(add("often"), { code: "invalid_argument" });
  assert.throws(add("0 3 * * *", "Europe/Atlantis"), {
    code: "invalid_argument",
    message: /Atlantis/,
  });
  assert.throws(add("2024-01-01T00:00:00"), { code: "invalid_argument" });
});

Deno.test("a job whose claim was written and not answered runs all the same, once", async () => {
  const { host, ran, join, runs } = cluster();
  const { engine } = join("a");
  join("b").engine.isCut = true;
  await host.advance(hourMs / 2);
  const commit = engine.commit.bind(engine);
  engine.commit = async (transaction) => {
    await commit(transaction);
    engine.commit = commit;
    throw new MycnetError("no_quorum", "the answer was lost");
  };
  await host.advance(2 * hourMs);
  assert.deepEqual(ran, ["a 23:00 #1", "a 00:00 #1"]);
  assert.deepEqual((await runs()).map((it) => it.state), ["done", "done"]);
});

Deno.test("what a stranger writes among the jobs keeps none from running", async () => {
  const { host, ran, join, runs } = cluster();
  const { engine } = join("a");
  await host.advance(1000);
  for (const [key, value] of [["job:other", encode(7)], ["job:nightly", new Uint8Array([0xc1])]]) {
    await engine.commit({ then: [{ table: "cron", key, value }] as TableWrite[] });
  }
  await host.advance(2 * hourMs);
  assert.deepEqual(ran, ["a 23:00 #1", "a 00:00 #1"]);
  assert.equal((await runs()).length, 2);
});

Deno.test("a clock that was ahead has a job run early, and for no time twice", async () => {
  const { host, ran, join, step } = cluster();
  join("a");
  await host.advance(hourMs);
  step(hourMs / 2);
  await host.advance(hourMs / 2);
  assert.equal(ran.at(-1), "a 00:00 #1", "half an hour early");
  step(-hourMs / 2);
  await host.advance(2 * hourMs);
  assert.deepEqual(ran, ["a 23:00 #1", "a 00:00 #1", "a 01:00 #1"]);
});

Deno.test("a job that is disposed of with a claim unanswered goes on at other nodes", async () => {
  const { host, ran, join } = cluster();
  const { engine, job } = join("a");
  await host.advance(1000);
  engine.beforeNextAnswer = () => {
    void job[Symbol.asyncDispose]();
    throw new MycnetError("no_quorum", "the answer was lost");
  };
  await host.advance(hourMs);
  join("b");
  await host.advance(hourMs);
  assert.deepEqual(ran, ["b 00:00 #1"]);
});

Deno.test("a run whose claim was lost while its answer was on the way is not begun", async () => {
  const { host, ran, join } = cluster();
  const { engine } = join("a", { idempotent: true });
  await host.advance(1000);
  engine.beforeNextAnswer = () => engine.end();
  await host.advance(hourMs);
  assert.deepEqual(ran, ["a 23:00 #2"]);
});

Deno.test("a node whose lost run never ends leaves the next ones to others", async () => {
  const { host, ran, join } = cluster();
  const a = join("a", {}, () => new Promise(() => {}));
  await host.advance(hourMs);
  join("b");
  a.engine.end();
  await host.advance(2 * hourMs);
  assert.deepEqual(ran, ["a 23:00 #1", "b 00:00 #1", "b 01:00 #1"]);
});

Deno.test("neither times that are none nor a mark without a lease keep a job from running", async () => {
  const run = { at: 0, node: "x", startedAt: 0, state: "running", attempt: 1 };
  for (const forged of [{ last: 1e300 }, { runs: [{ ...run, at: "x" }] }, { runs: [run] }]) {
    const { host, ran, join } = cluster();
    const { engine } = join("a", { missed: "skip" });
    await host.advance(1000);
    const record = { name: "nightly", pattern: "", timeZone: "", last: 0, runs: [], ...forged };
    const value = encode(record);
    await engine.commit({
      then: ["job:nightly", "run:nightly"].map((key) => ({ table: "cron", key, value })),
    });
    await host.advance(hourMs);
    assert.deepEqual(ran, ["a 23:00 #1"]);
  }
});

Deno.test("a job that a wrong clock has put off for a year goes on, and says so once", async () => {
  const { host, ran, join, step } = cluster();
  step(9000 * hourMs);
  const { monitor } = join("a");
  await host.advance(1000);
  step(-9000 * hourMs);
  await host.advance(2 * hourMs);
  assert.deepEqual(ran, ["a 23:00 #1", "a 00:00 #1"]);
  assert.equal(host.lines.filter((it) => /clock/.test(it.message)).length, 1);
  assert.equal(monitor.health().status, "healthy");
});

Deno.test("no time runs twice after the clocks are set back, however many have run", async () => {
  for (const idempotent of [false, true]) {
    const { host, ran, join, step } = cluster("* * * * *");
    join("a", { idempotent });
    await host.advance(hourMs);
    step(-hourMs);
    await host.advance(2 * hourMs);
    assert.deepEqual([ran.length, new Set(ran).size], [120, 120]);
  }
});

Deno.test("the times that a clock has jumped over run once it is set back", async () => {
  const { host, ran, join, step } = cluster();
  join("a");
  await host.advance(hourMs);
  step(3 * hourMs);
  await host.advance(hourMs / 2);
  step(-3 * hourMs);
  await host.advance(4 * hourMs);
  assert.deepEqual(ran.map((it) => it.slice(2, 4)), ["23", "02", "00", "01", "03"]);
});

Deno.test("a handler that returns after its signal has aborted is not done", async () => {
  const { host, ran, join, runs } = cluster();
  const { job } = join(
    "a",
    { idempotent: true },
    ({ signal }) => new Promise((end) => signal.addEventListener("abort", end)),
  );
  await host.advance(hourMs);
  join("b", { idempotent: true });
  await Promise.all([job[Symbol.asyncDispose](), host.advance(1000)]);
  assert.deepEqual(ran, ["a 23:00 #1", "b 23:00 #2"]);
  assert.equal((await runs())[0].state, "done");
});

Deno.test("repeatAfterClockReset runs the times again that a wrong clock ran early", async () => {
  const { host, ran, join, step } = cluster();
  join("a", { repeatAfterClockReset: true });
  await host.advance(2 * hourMs);
  step(-2 * hourMs);
  await host.advance(2 * hourMs);
  assert.deepEqual(ran, ["a 23:00 #1", "a 00:00 #1", "a 23:00 #1", "a 00:00 #1"]);
});

Deno.test("a listener that throws when its job is disposed of is logged", async () => {
  const { host, join } = cluster();
  const { job } = join(
    "a",
    {},
    ({ signal }) =>
      new Promise((end) =>
        signal.addEventListener("abort", (event) => {
          end(event);
          throw new Error("clumsy");
        })
      ),
  );
  await host.advance(hourMs);
  await job[Symbol.asyncDispose]();
  assert.ok(host.lines.some((it) => it.fields.error === "clumsy"));
});

// github.com/kelektiv/node-cron/issues/563 and 881
Deno.test("when an hour comes twice, a daily job runs once and a frequent one goes on", async () => {
  const times = { "30 2 * * *": "00:30", "*/30 * * * *": "00:30 01:00 01:30 02:00" };
  for (const [pattern, expected] of Object.entries(times)) {
    const { host, join, ran } = cluster(pattern, Date.UTC(2024, 9, 27, 0, 10));
    join("a", { timeZone: "Europe/Amsterdam", missed: "once" });
    await host.advance(2 * hourMs);
    assert.equal(ran.map((it) => it.slice(2, 7)).join(" "), expected);
  }
});

Deno.test("the next time of a job lies ahead, however long its run takes", async () => {
  const { host, join } = cluster();
  const { job } = join("a", {}, () => new Promise(() => {}));
  await host.advance(2 * hourMs);
  assert.equal(job.next?.toISOString(), "2023-11-15T01:00:00.000Z");
});

Deno.test("a run that has ended is not blamed when the group does not answer", async () => {
  const { host, join } = cluster();
  const { engine, job } = join("a", {}, (): void => {
    engine.commit = () => new Promise(() => {});
  });
  await host.advance(hourMs);
  await Promise.all([job[Symbol.asyncDispose](), host.advance(6000)]);
  assert.match(host.lines.at(-1)!.message, /Timed out waiting for the coordination group/);
});

Deno.test("each listed time of day runs once when the clocks change", async () => {
  const [autumn, spring] = [Date.UTC(2024, 9, 26, 23, 50), Date.UTC(2024, 2, 30, 23, 50)];
  for (
    const [pattern, startMs, expected] of [
      ["0 2,14 * * *", autumn, "00:00"],
      ["0,45 2 * * *", autumn, "00:00 00:45"],
      ["0 2-3 * * *", autumn, "00:00 02:00"],
      ["0 2,14 * * *", spring, "01:00"],
    ] as const
  ) {
    const { host, join, ran } = cluster(pattern, startMs);
    join("a", { timeZone: "Europe/Amsterdam" });
    await host.advance(3 * hourMs);
    assert.equal(ran.map((it) => it.slice(2, 7)).join(" "), expected, pattern);
  }
});

Deno.test("the jobs of a node share one watch, which ends with the last of them", async () => {
  const { host, group } = cluster();
  const setup = { host, engine: group.node("a"), owner: "a" };
  const ran: string[] = [];
  const add = (name: string) => runCron(setup, name, "0 * * * *", {}, () => ran.push(name));
  const jobs = ["x", "job:x"].map(add);
  await host.advance(1000);
  jobs.push(add("late"));
  await host.advance(hourMs);
  assert.deepEqual(ran.sort(), ["job:x", "late", "x"]);
  assert.equal(group.watchers.size, 1);
  for (const job of jobs) await job[Symbol.asyncDispose]();
  await host.advance(0);
  assert.equal(group.watchers.size, 0);
});

Deno.test("a run that times out is aborted and fails, and the next one starts", async () => {
  for (const heedsSignal of [true, false]) {
    const { host, ran, join, runs } = cluster();
    const codes: string[] = [];
    const { monitor } = join(
      "a",
      { timeout: "1m", idempotent: true },
      ({ signal }) =>
        new Promise<void>((end) =>
          signal.addEventListener("abort", () => {
            codes.push(signal.reason.code);
            if (heedsSignal) end();
          })
        ),
    );
    await host.advance(2 * hourMs);
    assert.deepEqual(ran, ["a 23:00 #1", "a 00:00 #1"]);
    assert.deepEqual(codes, ["timeout", "timeout"]);
    const [{ state, error, tookMs }] = await runs();
    assert.deepEqual([state, error], ["failed", "timed out after 60000 ms"]);
    assert.equal(tookMs, heedsSignal ? 60_000 : 65_000);
    assert.equal(host.lines.some((it) => /abandoned/.test(it.message)), !heedsSignal);
    assert.equal(monitor.metrics.read().runs_timed_out, 2);
  }
});

Deno.test("an invalid timeout is refused", () => {
  for (const timeout of [0, -1, "soon"]) {
    assert.throws(() => cluster().join("a", { timeout }), { message: /timeout/ });
  }
});

Deno.test("a run that blocks the next is reported on every node, until the job runs again", async () => {
  const { host, ran, join } = cluster();
  const stuck = Promise.withResolvers<void>();
  const nodes = ["a", "b"].map((owner) => join(owner, { missed: "skip" }, () => stuck.promise));
  await host.advance(hourMs);
  assert.equal(nodes[0].monitor.health().status, "healthy");
  await host.advance(hourMs);
  for (const { monitor } of nodes) {
    assert.match(monitor.health().reason!, /"nightly" was due at .*T00:00.* running on a since/);
    assert.equal(monitor.metrics.read().off_schedule, 1);
  }
  assert.equal(host.lines.filter((it) => /overdue/.test(it.message)).length, 2);
  stuck.resolve();
  await host.advance(1000);
  assert.ok(nodes.some(({ monitor }) => /skipped/.test(monitor.health().reason ?? "")));
  await host.advance(hourMs);
  assert.equal(ran.length, 2);
  for (const { monitor } of nodes) assert.equal(monitor.health().status, "healthy");
});

Deno.test("a job is reported as overdue when coordination fails or hangs", async () => {
  for (const hangs of [false, true]) {
    const { host, join } = cluster();
    const { engine, monitor } = join("a");
    await host.advance(1000);
    if (hangs) engine.commit = () => new Promise(() => {});
    else engine.cut();
    await host.advance(hourMs);
    assert.match(monitor.health().reason!, hangs ? /not responding/ : /no_quorum/);
    assert.deepEqual([...monitor.family.read()][0].labels, {
      cron_job: "nightly",
      reason: "overdue",
    });
    assert.ok(host.lines.some((it) => /overdue/.test(it.message)));
  }
});

Deno.test("a time at which no node had the job is logged and counted, but is healthy", async () => {
  const { host, join } = cluster();
  const first = join("a");
  await host.advance(1000);
  await first.job[Symbol.asyncDispose]();
  await host.advance(hourMs);
  const { monitor } = join("b", { missed: "skip" });
  await host.advance(1000);
  assert.match(host.lines.at(-1)!.message, /skipped/);
  assert.equal(monitor.metrics.read().runs_skipped, 1);
  assert.equal(monitor.health().status, "healthy");
});

Deno.test("a pattern that matches no date is reported at once", async () => {
  const { host, join } = cluster("0 0 30 2 *");
  const { job, monitor } = join("a");
  assert.match(host.lines[0].message, /never run/);
  assert.match(monitor.health().reason!, /"0 0 30 2 \*" matches no date/);
  assert.equal(job.next, undefined);
  await job[Symbol.asyncDispose]();
  assert.equal(monitor.health().status, "healthy");
  assert.equal(cluster("0 0 29 2 *").join("a").monitor.health().status, "healthy");
});
