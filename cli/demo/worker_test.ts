import fc from "fast-check";
import assert from "node:assert/strict";
import { clusterTest } from "../../tests/harness/leaks.ts";
import { waitFor } from "../../tests/harness/wait.ts";
import { createHost } from "../../core/kernel/real_host.ts";
import { TestNodes } from "../../tests/doubles/node.ts";
import type { LoadReport, Report } from "./children.ts";
import { callQuotes, LatencyWindow, serveQuotes } from "./worker.ts";

clusterTest(
  "the client answers for every call that it made, and a server that leaves on purpose is no loss",
  async () => {
    const nodes = new TestNodes();
    const over = new AbortController();
    const clientOver = new AbortController();
    const reports: Report[] = [];
    const tell = (report: Report) => void reports.push(report);
    const load = () => reports.findLast((it): it is LoadReport => it.kind === "load");
    const answered = (why: string, about: string) =>
      reports.some((it) => it.kind === "answer" && it.why === why && it.about === about);

    const oak = serveQuotes(await nodes.start("oak"), () => {}, over.signal);
    let elmOver = new AbortController();
    let elm = serveQuotes(await nodes.start("elm"), () => {}, elmOver.signal);
    const client = await nodes.start("client", {
      node: { type: "hyphae" },
      plugins: { static: { seeds: ["memory://oak", "memory://elm"] } },
    });
    const calling = callQuotes(client, createHost(), tell, clientOver.signal);
    await waitFor("answers from both servers", load, (it) => it!.byNode.elm && it!.byNode.oak);
    assert.ok(
      load()!.links.every((it) => it.transport === "memory" && it.profile === "lightweight"),
    );

    // It leaves on purpose, so nothing has been lost.
    elmOver.abort();
    await elm;
    elmOver = new AbortController();
    elm = serveQuotes(await nodes.start("elm"), () => {}, elmOver.signal);
    const before = load()!.byNode.elm;
    await waitFor("an answer from elm after its restart", load, (it) => it!.byNode.elm > before);
    assert.ok(!answered("back", "elm"));

    clientOver.abort();
    await calling;
    over.abort();
    elmOver.abort();
    await Promise.all([oak, elm]);
    const last = load()!;
    assert.equal(last.failed, 0, last.firstFailure);
    assert.equal(last.made, last.answered);
    assert.ok(last.p50Ms > 0 && last.p99Ms >= last.p50Ms);
  },
);

Deno.test("a quantile lies at or above the true one, by at most a tenth", () => {
  fc.assert(fc.property(
    fc.array(fc.double({ min: 0.002, max: 90_000, noNaN: true }), { minLength: 1, maxLength: 200 }),
    fc.constantFrom(0.5, 0.9, 0.99, 1),
    (values, share) => {
      const window = new LatencyWindow();
      for (const value of values) window.add(value);
      const exact = values.toSorted((a, b) => a - b)[Math.ceil(values.length * share) - 1];
      const found = window.quantile(share);
      assert.ok(found >= exact * 0.999 && found <= exact * 1.1001, `${found} for ${exact}`);
    },
  ));
});

Deno.test("what is older than four turns is forgotten", () => {
  const window = new LatencyWindow();
  window.add(5);
  for (let i = 0; i < 3; i++) window.turn();
  assert.equal(window.count, 1);
  window.turn();
  assert.equal(window.count, 0);
  assert.equal(window.quantile(0.99), 0);
});
