import assert from "node:assert/strict";
import { createHost, type Databases, type HistogramValue } from "../../../core/mod.ts";
import { ProcessMetrics } from "./process_metrics.ts";

Deno.test("a process shows its memory, CPU time, disk and stalls, and idles until a scrape", () => {
  let nowMs = 0;
  const timers = new Set<() => void>();
  const host = Object.assign(createHost(), {
    now: () => nowMs,
    after(_delayMs: number, run: () => void) {
      timers.add(run);
      return { [Symbol.dispose]: () => void timers.delete(run) };
    },
  });
  const disk = { freeBytes: () => 900, reserveBytes: () => 100 } as Databases;
  const metrics = new ProcessMetrics(host, "a", [disk]);
  const read = (name: string) => {
    const [sample] = metrics.families().find((it) => it.name === `mycnet_${name}`)!.read();
    return sample.value;
  };
  assert.equal(timers.size, 0);
  assert(Number(read("process_resident_memory_bytes")) > 0);
  assert(Number(read("process_heap_bytes")) > 0);
  assert(Number(read("process_cpu_seconds_total")) > 0);
  assert.deepEqual([read("disk_free_bytes"), read("disk_reserve_bytes")], [900, 100]);

  const [fire] = timers;
  timers.delete(fire);
  nowMs = 3250;
  fire();
  assert.equal((read("process_event_loop_delay_seconds") as HistogramValue).sum, 3);
  metrics[Symbol.dispose]();
  assert.equal(timers.size, 0);
});
