import assert from "node:assert/strict";
import { z } from "zod";
import { createTestCluster } from "../../../../testing.ts";
import { services } from "../../../../core/contracts/services.ts";
import { defineService } from "../../../../core/kit/define_service.ts";
import { methodFamilies, MethodMeter } from "./meter.ts";

Deno.test("a server counts calls by method, and errors by code, those at the door too", async () => {
  const method = { input: z.int(), output: z.int() };
  const sums = defineService("sums", { version: 1, methods: { twice: method, idle: method } });
  await using cluster = await createTestCluster(1);
  const [node] = cluster.nodes;
  node.serve(sums, { twice: (n) => 2 * n, idle: (n) => n }, {
    rate: { perSecond: 0.01, burst: 3 },
  });
  const { twice } = node.client(sums, { attempts: 1 });
  for (const n of [1, 2, 0.5, 4]) await twice(n).catch(() => {});
  const [used, idle] = node.get(services).statistics!().filter((it) => it.service === "sums");
  assert.deepEqual([used.method, used.calls, used.active, used.seconds.count], ["twice", 4, 0, 3]);
  assert.deepEqual(used.errors, { invalid_argument: 1, rate_limited: 1 });
  assert.deepEqual([idle.calls, idle.p99Ms], [0, undefined]);
});

Deno.test("a method that was never called has one series, its count of calls", () => {
  const meter = new MethodMeter();
  const families = methodFamilies("a", () => [{ service: "s", method: "m", ...meter.read(0) }]);
  const series = () => families.flatMap((family) => Array.from(family.read(), () => family.name));
  assert.deepEqual(series(), ["mycnet_service_calls_total"]);
  meter.enter(0);
  assert.deepEqual(series(), [
    "mycnet_service_calls_total",
    "mycnet_service_calls_active",
    "mycnet_service_call_duration_seconds",
  ]);
});

Deno.test("of a flood few calls are timed, and they tell the same as all would", () => {
  const meter = new MethodMeter();
  let timed = 0;
  for (let call = 0; call < 100_000; call++) {
    const nowMs = Math.floor(call / 1000);
    const times = meter.enter(nowMs);
    if (times > 0) meter.time(nowMs, nowMs + (call % 32 === 0 ? 100 : 1), times);
    timed += Math.sign(times);
    meter.leave(undefined);
  }
  const { calls, seconds, p50Ms, p99Ms } = meter.read(200);
  assert.equal(calls, 100_000);
  assert.ok(timed < 5000 && calls - seconds.count < 31, `${timed} stand for ${seconds.count}`);
  assert.ok(p50Ms! < 1.2 && p99Ms! >= 100);
});
