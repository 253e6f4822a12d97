import assert from "node:assert/strict";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { FakeGroup } from "../../../tests/doubles/coordination.ts";
import { Fences } from "./fences.ts";
import { withFencing } from "../../../core/kit/fenced_handler.ts";
import { takeLock } from "../../shared/coordination/locks.ts";

function cluster() {
  let count = 0;
  const host = Object.assign(fakeHost(), { id: () => `${count++}` });
  const group = new FakeGroup(host);
  const take = (owner: string) => takeLock({ host, engine: group.node(owner), owner }, "invoice");
  const done: number[] = [];
  /** A receiver that has just started, and has seen nothing yet. */
  const receiver = () => {
    const engine = group.node("receiver");
    const fences = new Fences(() => engine);
    return withFencing(fences, (sum: number, _context) => void done.push(sum));
  };
  return { take, done, receiver };
}

Deno.test("whoever had the lock before gets no further once the next one has spoken", async () => {
  const { take, done, receiver } = cluster();
  const pay = receiver();
  const first = await take("a");
  await pay(1, first.fence);
  await first.release();
  const second = await take("b");
  await pay(2, second.fence);
  assert.throws(() => pay(3, first.fence), { code: "lease_lost", message: /lock\/invoice/ });
  await pay(4, second.fence);
  assert.deepEqual(done, [1, 2, 4]);
});

Deno.test("a receiver that has forgotten all asks the cluster who holds the lock", async () => {
  const { take, done, receiver } = cluster();
  const first = await take("a");
  await first.release();
  await assert.rejects(async () => await receiver()(1, first.fence), { code: "lease_lost" });
  const second = await take("b");
  await assert.rejects(async () => await receiver()(2, first.fence), { code: "lease_lost" });
  await receiver()(3, second.fence);
  assert.deepEqual(done, [3]);
});

Deno.test("epochs of another making are compared with what was seen, and work without any passes", async () => {
  const { done, receiver } = cluster();
  const pay = receiver();
  await pay(1, { affinity: "term", fencingEpoch: 7 });
  assert.throws(() => pay(2, { affinity: "term", fencingEpoch: 6 }), { code: "lease_lost" });
  await pay(3, { affinity: "other", fencingEpoch: 1 });
  await pay(4, { affinity: "term", fencingEpoch: undefined });
  assert.deepEqual(done, [1, 3, 4]);
});

Deno.test("whoever makes up a higher epoch keeps no holder out", async () => {
  const { take, done, receiver } = cluster();
  const pay = receiver();
  const { fence } = await take("a");
  await pay(1, fence);
  await assert.rejects(async () => await pay(2, { ...fence, fencingEpoch: 2 ** 50 }), {
    code: "lease_lost",
  });
  await pay(3, fence);
  assert.deepEqual(done, [1, 3]);
});
