import assert from "node:assert/strict";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { runCron } from "../../data/cron/job.ts";
import type { CronContext, CronOptions } from "../../../core/contracts/cron.ts";
import { cronPaused, cronRecords, cronRestoring } from "../../shared/coordination/cron_records.ts";
import { FakeGroup, ttlMs } from "../../../tests/doubles/coordination.ts";
import { awaitRun, claimMs, startRun } from "../../shared/coordination/manual_runs.ts";

const minuteMs = 60_000;

/** A cluster at 22:13 whose nodes may have a job for every full hour. */
function cluster() {
  let count = 0;
  const fake = fakeHost();
  const wallTime = () => Date.UTC(2023, 10, 14, 22, 13) + fake.now();
  const host = Object.assign(fake, { id: () => `${count++}`, wallTime });
  const group = new FakeGroup(host);
  const ran: string[] = [];
  const join = async (
    owner: string,
    work: (context: CronContext) => unknown = () => {},
    options: CronOptions = {},
  ) => {
    const engine = group.node(owner);
    const job = runCron({ host, engine, owner }, "hourly", "0 * * * *", options, (context) => {
      ran.push(`${owner} ${context.at.toISOString().slice(11, 16)}`);
      return work(context);
    });
    await host.advance(1000);
    return { engine, job };
  };
  const setup = { host, engine: group.node("admin"), signal: new AbortController().signal };
  return { host, ran, join, setup };
}

const untilAborted = ({ signal }: CronContext) =>
  new Promise((end) => signal.addEventListener("abort", end));

Deno.test("a manual run happens once and leaves the schedule as it is", async () => {
  const { host, ran, join, setup } = cluster();
  for (const owner of ["a", "b"]) await join(owner);
  const [before] = await cronRecords(setup.engine);
  await startRun(setup, "hourly");
  assert.equal((await cronRecords(setup.engine))[0].last, before.last);
  await host.advance(60 * minuteMs);
  assert.deepEqual(ran.map((it) => it.slice(2)), ["22:13", "23:00"]);
  const { entries } = await setup.engine.read("cron");
  assert.deepEqual(entries.map((it) => it.key), ["job:hourly"]);
});

Deno.test("a time that comes during a manual run is run after it", async () => {
  const { host, ran, join, setup } = cluster();
  await join("a", () => ran.length === 1 && host.sleep(60 * minuteMs));
  await startRun(setup, "hourly");
  await host.advance(59 * minuteMs);
  assert.deepEqual(ran, ["a 22:13"]);
  await host.advance(2 * minuteMs);
  assert.deepEqual(ran, ["a 22:13", "a 23:00"]);
});

Deno.test("a request that no node takes is refused, and does not run later", async () => {
  const { host, ran, join, setup } = cluster();
  await (await join("a")).job[Symbol.asyncDispose]();
  const refused = assert.rejects(startRun(setup, "hourly"), {
    code: "unavailable",
    message: /no running node has the job "hourly"/,
  });
  await host.advance(claimMs + 1);
  await refused;
  await join("b");
  assert.deepEqual(ran, []);
});

Deno.test("a request during a restore's pause names the restore", async () => {
  const { ran, join, setup } = cluster();
  await join("a");
  await setup.engine.commit({ then: [{ ...cronPaused, value: new Uint8Array() }] });
  await assert.rejects(startRun(setup, "hourly"), /a restore has paused all jobs/);
  await setup.engine.commit({ then: [{ ...cronRestoring, value: new Uint8Array() }] });
  await assert.rejects(startRun(setup, "hourly"), /until the restore has ended/);
  assert.deepEqual(ran, []);
});

Deno.test("a manual run whose only node dies is reported as lost", async () => {
  const { host, join, setup } = cluster();
  const a = await join("a", untilAborted);
  const ended = awaitRun(setup, "hourly", (await startRun(setup, "hourly")).at, 20_000);
  a.engine.cut();
  await host.advance(ttlMs + claimMs + 1000);
  assert.equal((await ended).state, "lost");
});

Deno.test("an idempotent manual run is followed to the node that takes it over", async () => {
  const { host, join, setup } = cluster();
  const a = await join("a", untilAborted, { idempotent: true });
  const { at } = await startRun(setup, "hourly");
  await join("b", () => {}, { idempotent: true });
  const ended = awaitRun(setup, "hourly", at, 20_000);
  a.engine.cut();
  await host.advance(ttlMs + claimMs + 1000);
  assert.partialDeepStrictEqual(await ended, { node: "b", attempt: 2 });
  assert.equal((await awaitRun(setup, "hourly", at, 20_000)).state, "done");
});
