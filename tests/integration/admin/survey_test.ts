import assert from "node:assert/strict";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { FakeHost } from "../../doubles/kernel.ts";
import { History } from "../../../core/node/history.ts";
import { historyLength, Recorder } from "../../../core/node/recorder.ts";
import { maxPolledPerRound, roundMs } from "../../../plugins/operations/admin/views/survey.ts";
import { crowd } from "./fake_cluster.ts";

Deno.test("ten readers cost one round, nobody costs nothing, and each of a thousand gets its turn", async () => {
  const host = new FakeHost();
  let asked = 0;
  const survey = crowd(host, 1000, () => (asked++, {}));
  const [first] = await Promise.all(Array.from({ length: 10 }, () => survey.cluster()));
  assert.equal(first.nodes.filter(({ health }) => health === "unhealthy").length, 4);
  await host.advance(60_000);
  assert.equal(asked, 1 + maxPolledPerRound);
  for (let round = 2; round < 16; round++, await host.advance(roundMs)) await survey.cluster();
  assert.equal((await survey.cluster()).nodes.filter(({ own }) => own).length, 996);
});

Deno.test("a node that hangs holds nobody up, is asked once, and is red when its time is over", async () => {
  const host = new FakeHost();
  const answers: PromiseWithResolvers<never>[] = [];
  const hang = () => answers[answers.push(Promise.withResolvers()) - 1].promise;
  const survey = crowd(host, 3, (id) => id === "node-2" ? hang() : {});
  const round = async () => (await Promise.all([survey.cluster(), host.advance(roundMs)]))[0].nodes;
  await round();
  assert.equal((await round())[2].own!.cpu, 0.25);
  assert.equal(answers.length, 1);
  answers[0].reject(new MycnetError("timeout", "noticed long after it was due"));
  assert.deepEqual((await round())[1].failing, []);
  await round();
  answers[1].reject(new MycnetError("timeout", "too late"));
  assert.deepEqual((await round())[1].failing, [{
    check: "answer",
    status: "unhealthy",
    reason: "the node is not responding: too late",
  }]);
});

Deno.test("whoever comes back to a history learns what it missed, also over a restart", () => {
  const history = new History<number>(1, 3);
  history.add(1);
  const place = history.place();
  assert.deepEqual(history.after(place).items, []);
  for (const it of [2, 3, 4, 5]) history.add(it);
  assert.deepEqual(history.after(place), { items: [3, 4, 5], last: history.place(), dropped: 1 });
  const next = new History<number>(2, 3);
  next.add(6);
  assert.deepEqual(next.after(place).items, [6]);
});

Deno.test("what a node remembers is bounded, and a storm of retries does not push out its cause", async () => {
  const recorder = new Recorder(new FakeHost(), undefined, () => Promise.resolve());
  const circle: Record<string, unknown> = {};
  circle.self = circle;
  for (let i = 0; i <= historyLength; i++) {
    recorder.host.log.info("A line", { circle, huge: "x".repeat(1e5) });
  }
  const { items } = recorder.lines.after();
  assert.ok(items.length === historyLength && JSON.stringify(items[0]).length < 2000);
  recorder.note("node_failed");
  await recorder.listen(
    ReadableStream.from(Array(2 * historyLength).fill({ type: "call_retried", node: "b" })),
  );
  assert.equal(recorder.events.after().items[0].type, "node_failed");
});

Deno.test("a node that floods the timeline is thinned, and pushes out only its own", async () => {
  const host = new FakeHost();
  const survey = crowd(host, 3, (id, after) => {
    const count = id === "node-3" ? 100 : after ? 0 : 1;
    return { events: { items: Array(count).fill({ at: 0, type: "it" }), last: "1", dropped: 0 } };
  });
  for (let round = 0; round < 500; round++, await host.advance(roundMs)) await survey.cluster();
  const all = await Array.fromAsync(survey.events({ tail: Infinity }));
  assert.deepEqual(all.slice(0, 3).map((it) => it.seenBy), ["node-1", "node-2", "node-3"]);
  assert.equal(all.length, 2000);
  await host.advance(roundMs);
  const next = await Array.fromAsync(survey.events({ after: all.at(-1)!.id }));
  assert.equal(next.length, 6);
  assert.partialDeepStrictEqual(next, [{ type: "lagged", seenBy: "node-3", dropped: 95 }]);
});
