import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import * as timers from "node:timers";
import * as promises from "node:timers/promises";
import { promisify } from "node:util";
import { z } from "zod";
import { simulate } from "./simulate.ts";
import type { Simulation } from "./simulation.ts";

const startMs = Date.UTC(2026, 0);

/** Starts a node that runs `main` in every incarnation. */
function program(sim: Simulation, name: string, main: () => unknown = () => {}) {
  return sim.node(name, () => {
    main();
    return Promise.resolve({ stop: () => Promise.resolve() });
  });
}

/** Declares a test that runs a scenario twice. */
function test(sentence: string, script: (sim: Simulation) => unknown): void {
  Deno.test(sentence, async () => void await simulate({ seed: 1 }, script));
}

/** Every way to read the wall clock, in ms. */
function readings(): number[] {
  const utc = (it: Temporal.PlainDateTime) => it.toZonedDateTime("UTC").epochMilliseconds;
  return [
    Date.now(),
    new Date().getTime(),
    Date.parse(Date()),
    new (class extends Date {})().getTime(),
    Temporal.Now.instant().epochMilliseconds,
    Temporal.Now.zonedDateTimeISO().epochMilliseconds,
    utc(Temporal.Now.plainDateTimeISO("UTC")),
    utc(Temporal.Now.plainDateISO("UTC").toPlainDateTime(Temporal.Now.plainTimeISO("UTC"))),
  ];
}

test("each node reads its own clock after an await, and the scenario reads true time", async (sim) => {
  const seen: Record<string, Set<number>> = {};
  for (const name of ["a", "b"]) {
    await program(sim, name, async () => {
      await sim.run(5000);
      seen[name] = new Set(readings());
    });
  }
  sim.clock("a").skew(60_000);
  sim.clock("b").step(-7000);
  await sim.run(6000);
  assert.deepEqual(seen, { a: new Set([startMs + 65_000]), b: new Set([startMs - 2000]) });
  assert.deepEqual(new Set(readings()), new Set([startMs + 6000]));
});

test("performance.now and timers follow a clock's drift and ignore its jumps", async (sim) => {
  let measured: number[] = [];
  await sim.run(500);
  await program(sim, "a", async () => {
    assert.equal(performance.timeOrigin + performance.now(), Date.now());
    await sim.run(0);
    const before = performance.now();
    setTimeout(() => measured = [performance.now() - before, sim.now], 1250);
  });
  sim.clock("a").drift(250_000);
  await sim.run(10);
  sim.clock("a").step(3_600_000);
  await sim.run(2000);
  assert.deepEqual(measured, [1250, 1500]);
});

Deno.test("dates from inside and outside a run are ordinary dates in both places", async () => {
  const schema = z.date();
  const outside = new Date(5);
  const { value: inside } = await simulate({ seed: 1, startWallTime: 1000 }, () => {
    for (const date of [outside, new Date(), structuredClone(new Date())]) {
      assert.ok(date instanceof Date && date.constructor === Date);
      assert.ok(schema.safeParse(date).success && z.date().safeParse(date).success);
    }
    assert.ok(Number.isNaN(new Date(undefined!).getTime()));
    return z.coerce.date().parse(Date.now());
  });
  assert.deepEqual(inside, new Date(1000));
  assert.equal(inside.constructor, Date);
});

const timerApis = {
  "global timers": () => globalThis,
  "timers of node:timers": () => timers as unknown as typeof globalThis,
};
for (const [name, api] of Object.entries(timerApis)) {
  test(`${name} pass arguments, and can be cleared and refreshed`, async (sim) => {
    const { setTimeout, setInterval, clearTimeout, clearInterval } = api();
    const seen: string[] = [];
    const note = (...words: string[]) => void seen.push(`${sim.now} ${words.join(" ")}`);
    setTimeout(note, 30, "two", "words").unref();
    for (const delay of [undefined, 0]) setTimeout(note, delay, "soon");
    clearTimeout(setTimeout(note, 5, "cleared"));
    clearTimeout(Number(setTimeout(note, 5, "cleared by number")));
    clearInterval(setTimeout(note, 5, "cleared as an interval"));
    clearTimeout(undefined);
    const beat = setInterval(note, 20, "beat");
    setTimeout(() => clearInterval(beat), 50);
    const late = setTimeout(note, 15, "refreshed");
    await sim.run(10);
    late.refresh();
    await sim.run(90);
    late.refresh();
    await sim.run(100);
    assert.equal(
      seen.join(),
      "1 soon,1 soon,20 beat,25 refreshed,30 two words,40 beat,115 refreshed",
    );
    assert.throws(() => setTimeout("code" as never, 1), TypeError);
  });

  test(`${name} wait during a pause, and end with a crash or a stop`, async (sim) => {
    const beats: Record<string, number[]> = { a: [], b: [] };
    for (const id of ["a", "b"]) {
      await program(sim, id, () => api().setInterval(() => beats[id].push(sim.now), 100));
    }
    await sim.run(150);
    sim.pause("a", 300);
    await sim.stop("b");
    await sim.run(410);
    await sim.restart("a");
    await sim.run(150);
    assert.deepEqual(beats, { a: [100, 450, 550, 660], b: [100] });
  });

  test(`${name} keep the async context in which they were set`, async (sim) => {
    const storage = new AsyncLocalStorage<string>();
    let seen: string | undefined;
    storage.run("request", () => api().setTimeout(() => seen = storage.getStore(), 1));
    await sim.run(2);
    assert.equal(seen, "request");
  });

  Deno.test(`${name} fail the run if their callback throws`, async () => {
    const run = simulate({ seed: 1 }, async (sim) => {
      await program(sim, "a", () => api().setTimeout(() => assert.fail("broken"), 1));
      await sim.run(2);
    });
    await assert.rejects(run, { code: "simulation_failed", message: /timer on a .*broken/ });
  });
}

test("promise timers and timeout signals take virtual time", async (sim) => {
  assert.equal(await promises.setTimeout(60_000, "value"), "value");
  await promises.scheduler.wait(1000);
  await promisify(setTimeout)(1000);
  for await (const _ of promises.setInterval(1000)) if (sim.now === 65_000) break;
  const signal = AbortSignal.timeout(500);
  await assert.rejects(promises.setTimeout(1000, 0, { signal }), { name: "AbortError" });
  assert.equal(signal.reason.name, "TimeoutError");
  clearImmediate(setImmediate(() => assert.fail("cleared")));
  assert.equal(await new Promise((resolve) => setImmediate(resolve, "now")), "now");
  assert.equal(sim.now, 65_500);
  assert.throws(() => AbortSignal.timeout(-1), TypeError);
});

test("an abort listener runs on the node that added it, once, unless it is removed", async (sim) => {
  const controller = new AbortController();
  const seen: number[] = [];
  const a = await program(sim, "a", () => {
    const [kept, removed] = [() => seen.push(Date.now()), () => seen.push(-1)];
    for (const it of [kept, kept, removed]) controller.signal.addEventListener("abort", it);
    controller.signal.removeEventListener("abort", removed);
  });
  a.clock.step(1000);
  controller.abort();
  assert.deepEqual(seen, [startMs + 1000]);
});

test("a timer's number works with Deno.unrefTimer, as delay of @std/async needs", async (sim) => {
  await new Promise((resolve) => Deno.unrefTimer(Number(setTimeout(resolve, 100))));
  assert.equal(sim.now, 100);
});

Deno.test("randomness depends on the seed, the node and the incarnation, and on no other draws", async () => {
  const draw = () => [
    Math.random(),
    crypto.randomUUID(),
    crypto.getRandomValues(new Uint32Array(4).subarray(1, 3)).join(),
  ];
  const run = async (seed: number, extraDraws: number) => {
    const { value } = await simulate({ seed }, async (sim) => {
      const drawn: unknown[] = draw();
      for (let i = 0; i < extraDraws; i++) draw();
      await program(sim, "a", () => drawn.push(...draw()));
      await sim.restart("a");
      const b = await program(sim, "b", () => {
        drawn.push(...draw());
        for (let i = 0; i < extraDraws; i++) draw();
      });
      z.uuidv4().parse(drawn[1]);
      assert.throws(() => crypto.getRandomValues(new Float64Array(1) as never));
      return [...drawn, b.host.random(), sim.random.float()];
    });
    return value;
  };
  const first = await run(1, 0);
  assert.deepEqual(await run(1, 3), first);
  assert.equal(new Set([...first, ...await run(2, 0)]).size, 2 * first.length);
});

Deno.test("code that started outside a run keeps the real clock and timers during it", async () => {
  const started = Promise.withResolvers<void>();
  let realMs = 0;
  const outside = started.promise.then(() => {
    realMs = Date.now();
    return new Promise((resolve) => setTimeout(resolve, 1));
  });
  await simulate({ seed: 1, runs: 1, startWallTime: 0 }, async (sim) => {
    started.resolve();
    await sim.run(0);
  });
  await outside;
  assert.ok(realMs > 0);
});
