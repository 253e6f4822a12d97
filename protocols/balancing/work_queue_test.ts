import assert from "node:assert/strict";
import fc from "fast-check";
import { priorities } from "../frame/mod.ts";
import { type WorkItem, WorkQueue } from "./mod.ts";

/** Does everything that waits, each piece in `ms`, and tells in which order. */
function drain<T>(queue: WorkQueue<T>, ms = 1, most = Infinity): T[] {
  const done: T[] = [];
  while (done.length < most) {
    const next = queue.next();
    if (next === undefined) break;
    done.push(next.work);
    queue.took(next, ms);
  }
  return done;
}

Deno.test("first come is first served", () => {
  const queue = new WorkQueue<number>();
  for (const work of [1, 2, 3]) queue.add(work, "a", "normal");
  assert.deepEqual(drain(queue), [1, 2, 3]);
});

Deno.test("once a caller's work had to be refused its newest comes first, until none of it waits", () => {
  const queue = new WorkQueue<string>();
  const [late] = ["a1", "a2", "a3"].map((work) => queue.add(work, "a", "normal"));
  for (const work of ["b1", "b2"]) queue.add(work, "b", "normal");
  queue.expire(late);
  assert.deepEqual(drain(queue), ["a3", "b1", "a2", "b2"]);
  for (const work of ["a4", "a5"]) queue.add(work, "a", "normal");
  assert.deepEqual(drain(queue), ["a4", "a5"]);
});

Deno.test("what is urgent passes, and leaves the others a part", () => {
  const queue = new WorkQueue<string>();
  for (const priority of priorities.toReversed()) {
    for (let i = 0; i < 200; i++) queue.add(priority, "a", priority);
  }
  const first = drain(queue, 1, 200);
  const count = (priority: string) => first.filter((it) => it === priority).length;
  assert.equal(first[0], "critical");
  assert.deepEqual(priorities.map(count), [160, 25, 12, 3]);
});

Deno.test("callers have equal parts of the time, however much each asks for", () => {
  const queue = new WorkQueue<string>();
  for (let i = 0; i < 1000; i++) queue.add("greedy", "greedy", "normal");
  for (let i = 0; i < 10; i++) queue.add("modest", "modest", "normal");
  const spent = { greedy: 0, modest: 0 };
  while (spent.modest < 10) {
    const next = queue.next()!;
    // What the greedy one asks for takes ten times as long.
    const ms = next.work === "greedy" ? 10 : 1;
    spent[next.work as keyof typeof spent] += ms;
    queue.took(next, ms);
  }
  assert.ok(spent.greedy <= 20, `${spent.greedy} ms`);
});

Deno.test("one that took long is not kept out for ever", () => {
  const queue = new WorkQueue<string>();
  const fill = () => {
    for (let i = 0; i < 200; i++) queue.add("other", "other", "normal");
  };
  queue.add("long", "a", "normal");
  queue.add("next", "a", "normal");
  fill();
  const first = queue.next()!;
  assert.equal(first.work, "long");
  queue.took(first, 60_000);
  assert.ok(drain(queue, 1, 150).includes("next"));
});

Deno.test("a caller can do without its oldest work of the lowest priority, if that is lower", () => {
  const queue = new WorkQueue<string>();
  queue.add("n", "a", "normal");
  queue.add("l1", "a", "low");
  queue.add("l2", "a", "low");
  queue.add("of another", "b", "low");
  const dispense = () => {
    const it = queue.dispensable("a", "normal");
    if (it !== undefined) queue.remove(it);
    return it?.work;
  };
  assert.deepEqual([dispense(), dispense(), dispense()], ["l1", "l2", undefined]);
  assert.equal(queue.dispensable("a", "critical")!.work, "n");
});

Deno.test("whatever comes and goes, each piece of work comes out once or was taken out", () => {
  const step = fc.oneof(
    fc.record({
      add: fc.constantFrom(...priorities),
      caller: fc.constantFrom("a", "b", "c"),
    }),
    fc.record({ remove: fc.nat(), late: fc.boolean() }),
    fc.record({ doneInMs: fc.constantFrom(0, 0.1, 3, 500) }),
  );
  fc.assert(fc.property(fc.array(step, { maxLength: 200 }), (steps) => {
    const queue = new WorkQueue<number>();
    const waiting = new Map<number, WorkItem<number>>();
    let added = 0;
    for (const it of steps) {
      if ("add" in it) waiting.set(added, queue.add(added++, it.caller, it.add));
      else if ("remove" in it) {
        const which = [...waiting.values()][it.remove % Math.max(1, waiting.size)];
        if (which === undefined) continue;
        if (it.late) queue.expire(which);
        else queue.remove(which);
        queue.remove(which);
        waiting.delete(which.work);
      } else {
        const next = queue.next();
        assert.equal(next === undefined, waiting.size === 0);
        if (next === undefined) continue;
        assert.ok(waiting.delete(next.work));
        queue.took(next, it.doneInMs);
      }
      assert.equal(queue.size, waiting.size);
    }
    assert.deepEqual(drain(queue).sort(), [...waiting.keys()].sort());
  }));
});
