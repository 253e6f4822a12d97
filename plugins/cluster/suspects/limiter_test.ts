import assert from "node:assert/strict";
import fc from "fast-check";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { awaitOtherWork } from "../../shared/calls/suspects.ts";
import { SuspectLimiter } from "./limiter.ts";

const never = new AbortController().signal;
const turn = () => new Promise((resolve) => setImmediate(resolve));

Deno.test("no suspect runs beside one that is alone, and each gets its turn", async () => {
  const action = fc.constantFrom("limited", "alone", "end", "abort", "wait", "resume");
  await fc.assert(
    fc.asyncProperty(fc.array(fc.tuple(action, fc.nat())), async (steps) => {
      const host = fakeHost();
      using limiter = new SuspectLimiter(host);
      limiter.tryAcquire("alone");
      await host.advance(5000);
      const queued = new Set<AbortController>();
      const running = new Set();
      const waiting = new Set();
      const pick = (set, at) => [...set][at % set.size];
      const check = (slot) => {
        running.add(slot);
        assert.ok(running.size === 1 || running.values().every((it) => it.isolation === "limited"));
      };
      const actions = {
        end(at) {
          const slot = pick(running, at);
          running.delete(slot);
          slot?.[Symbol.dispose]();
        },
        abort: (at) => pick(queued, at)?.abort(),
        wait(at) {
          // After a long wait to get its slot back, a suspect goes on without.
          if (host.now() > 14_000) return;
          const slot = pick(running, at);
          if (!running.delete(slot)) return;
          const other = Promise.withResolvers();
          waiting.add(other);
          void slot.run({ label: "work" }, () => awaitOtherWork(other.promise)).then(() => {
            waiting.delete(other);
            check(slot);
          });
          return host.advance(1000);
        },
        resume: (at) => pick(waiting, at)?.resolve(),
      };
      for (const [name, at] of steps) {
        if (name in actions) await actions[name](at);
        else {
          const abort = new AbortController();
          queued.add(abort);
          void limiter.acquire(name, abort.signal)
            .then((slot) => slot.run({ label: "work" }, () => check(slot)), () => {})
            .finally(() => queued.delete(abort));
        }
        await turn();
      }
      for (let left = 2 * steps.length; left >= 0; left--) {
        for (const it of waiting) it.resolve();
        actions.end(0);
        await turn();
      }
      assert.deepEqual([queued.size, running.size, waiting.size, limiter.running], [0, 0, 0, 0]);
    }),
    { seed: 1 },
  );
});

Deno.test("the limit grows only with suspects that have run, and falls after another loss", async () => {
  const host = fakeHost();
  using limiter = new SuspectLimiter(host);
  const takeAll = () => {
    const slots = [];
    let slot = limiter.tryAcquire("limited");
    while (slot !== undefined) {
      slots.push(slot);
      slot = limiter.tryAcquire("limited");
    }
    return slots;
  };
  const round = (runs: boolean) => {
    const slots = takeAll();
    for (const slot of slots) {
      if (runs) slot.run({ label: "work" }, () => {});
      slot[Symbol.dispose]();
    }
    return slots.length;
  };
  assert.deepEqual([false, true, true, false, true, true].map(round), [1, 1, 2, 4, 4, 8]);
  assert.deepEqual([true, true, true, true].map(round), [16, 32, 64, 64]);
  assert.equal(limiter.tryAcquire("alone"), undefined);
  await host.advance(5000);
  const alone = await limiter.acquire("alone", never);
  alone.run({ label: "work" }, () => alone[Symbol.dispose]());
  assert.equal(round(false), 1);
});
