// The dashboard marks what it leaves out, and shows nothing as better or newer than it is.
import assert from "node:assert/strict";
import { z } from "zod";
import { views } from "../../../core/contracts/views.ts";
import { defineService, type Node } from "../../../mod.ts";
import { browserTest } from "../../harness/chromium.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, press, shows } from "./browser.ts";
import { application } from "./operator.ts";

browserTest("what is cut is marked, and searches reach all that a node has", async (browser) => {
  await using it = await application(2);
  await it.account("ada").write(`${"x".repeat(50)} EUR 1000000.00`);
  const diary = defineService("diary", {
    version: 1,
    methods: { note: { input: z.array(z.string()), output: z.void() } },
  });
  const note = async (node: Node, lines: string[]) => {
    await using _ = node.serve(diary, {
      note: (lines, { log }) => lines.forEach((line) => log.warn(line)),
    });
    await node.client(diary).note(lines, { node: node.id });
  };
  const hay = Array.from({ length: 300 }, (_, i) => `Hay ${i}`);
  await note(it.node, ["The needle, near node-2", ...hay]);
  await note(it.cluster.nodes[1], ["Another needle", ...hay]);
  const page = await it.open(browser, "sessions?type=account");
  await shows(page, /EUR 1000…$/);

  await go(page, "services/till?method=report");
  await press(page, "Call");
  await shows(page, /"row 0 of the report".* characters are left out.*"row 1999 of the report"/s);

  await go(page, "logs?q=needle");
  await shows(page, "The needle");
  await go(page, "logs?node=node-2&q=needle");
  await shows(page, "Another needle");
  assert.doesNotMatch(await page.locator("main").innerText(), /The needle/);

  await it.failJobs("job", 1);
  const day = (await it.queue.get("job0"))!.at.toISOString().slice(0, 10);
  const { body } = await it.ask(`/api/v1/queues/mails/count?state=failed&until=${day}`);
  assert.equal(body.matched, 1);
});

browserTest("failures and changes are shown as they are", async (browser) => {
  await using it = await application();
  const page = await it.open(browser, "services/till?method=follow");
  await press(page, "Call");
  await shows(page, "failed: internal", "[role=status] .unhealthy");

  await assert.rejects(it.till.refund(""));
  await go(page, "services");
  await page.locator("tr", { hasText: "refund" }).locator("td:last-child .unhealthy").waitFor();

  await it.account("ada").write("before");
  await go(page, "sessions?type=account&key=ada");
  await shows(page, "before", "pre");
  await press(page, "Close");
  await page.locator("pre").waitFor({ state: "detached" });
  await it.account("ada").write("after");
  await press(page, "ada");
  assert.match(await page.locator("pre").first().innerText(), /after/);

  const run = await it.run("redone").start("fail");
  await assert.rejects(run.result());
  const [first] = (await run.get()).steps;
  await run.retry();
  const { steps: [second] } = await waitFor("its sleep", run.get, (it) => it.steps.length === 3);
  assert.ok(second.startedAt > first.startedAt);
  assert.deepEqual(second.earlier, { startedAt: first.startedAt, undo: first.undo });
  await go(page, "workflows?workflow=order&id=redone");
  await shows(page, "undone");
  assert.equal(await page.locator("tr", { hasText: "reserve" }).count(), 3);

  await go(page, "");
  await shows(page, /healthy/, ".verdict");
  await it.node.stop();
  await shows(page, "The cluster's health is unknown", ".verdict");
});

browserTest("a drained node is shown as drained", async (browser) => {
  await using it = await application(2);
  await it.node.get(views).act("node-2", { do: "drain" }, "test");
  const page = await it.open(browser, "timeline?node=node-2");
  await shows(page, "node drained");
  assert.doesNotMatch(await page.locator("main").innerText(), /node left/);
  await go(page, "node/node-2");
  await shows(page, /^drained$/);
});
