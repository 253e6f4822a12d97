// Workflows on real nodes: REST, the command line, the dashboard, metrics and traces.
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, createNode, defineWorkflow } from "../../../mod.ts";
import { carriedTrace, carryTrace } from "../../../plugins/shared/calls/tracing.ts";
import { contextOf } from "../../../plugins/shared/calls/tracing_fakes.ts";
import { createTestCluster } from "../../../testing.ts";
import { browserTest } from "../../harness/chromium.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, inspect, press, shows, visit } from "../admin/browser.ts";

const hostile = "<b>ada\u001b[2J\u009b/../&x=1";
const parts = { version: 3, input: z.any(), output: z.any(), signals: { confirm: z.any() } };
const [order, other] = ["order", "other"].map((name) => defineWorkflow(name, parts));

/** A node with one run. It is stuck in its second step, and waits for a signal after a retry. */
async function start() {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(await TestCluster.create([{ id: "a", type: "sclerotia" }]));
  await cluster.declare("a", []);
  const node = stack.use(await createNode({ config: cluster.configPath("a"), log() {} }));
  let hangs = true;
  node.host(order, async (input, run) => {
    await run.step(
      hostile,
      ({ attempt }) => attempt > 1 ? input : Promise.reject(new Error(`no ${input}`)),
      { backoff: 1, undo() {} },
    );
    await run.step("charge", () => hangs ? new Promise(() => hangs = false) : 5n, {
      attempts: 1,
      timeout: 50,
      undo() {},
    });
    return await run.signal("confirm", { timeout: "3d" });
  });
  const run = await node.workflow(order, hostile).start(hostile);
  await assert.rejects(run.result(), { code: "run_stuck" });
  const folder = `${cluster.folder}/.mycnet/nodes/a`;
  const authorization = `Bearer ${Deno.readTextFileSync(`${folder}/admin.token`).trim()}`;
  const config = ["--config", cluster.configPath("a")];
  return Object.assign(stack.move(), {
    node,
    run,
    config,
    folder,
    isAtSignal: () =>
      waitFor(
        "the wait for the signal",
        run.get,
        (it) => it.state === "waiting" && it.steps[2]?.state === "waiting",
      ),
    async rest(path: string, body?: string, more = {}) {
      const headers = { authorization, "content-type": "application/json", ...more };
      const url = new URL(path, `${node.adminAddress}/api/v1/workflows/`);
      return await (await fetch(url, { method: body ? "POST" : "GET", body, headers })).text();
    },
    async command(...args: string[]) {
      const { stdout, stderr } = await runMycnet(["workflows", ...args, ...config]);
      const text = [...stdout, ...stderr].join("\n");
      assert.doesNotMatch(text.replaceAll("\n", ""), /\p{Cc}/u);
      return text;
    },
  });
}

clusterTest("the command shows and changes runs, which is audited and counted", async () => {
  await using it = await start();
  const change = (verb: string, ...rest: string[]) => it.command(verb, "order", hostile, ...rest);
  assert.match(await it.command(), /^order +0 +0 +0 +1 +0 +0 +0 +1 +v3: 1$/m);
  assert.match(await it.rest("/metrics"), /^mycnet_workflow_unfinished_runs\{.*version="3".* 1$/m);
  assert.match(await it.command("list", "order", "stuck"), /"<b>ada\\u001b.* 3 +stuck .*charge/);
  assert.match(await it.command("list", "orders", "stuck"), /mean "order"/);
  assert.match(await change("signal"), /expected <workflow> <id> <name> \[json\]/);
  assert.match(await change("skip", "--force"), /applies only to workflows cancel/);
  await change("skip");
  await assert.rejects(it.run.result(), { code: "run_failed" });
  assert.match(
    await change("show"),
    /step +completed +2 +"<b>.*\n.*attempt +failed +on a: "no <b>.*\n.*undo +completed +1\n.*charge/,
  );
  await change("retry");
  await it.isAtSignal();
  await change("cancel", "--force");
  await assert.rejects(it.run.result(), { code: "cancelled" });
  assert.equal((await it.run.get()).steps[1].undo, undefined);
  await it.run.retry();
  await change("signal", "confirm", "[12345678901234567891]");
  assert.deepEqual(await it.run.result(), [12345678901234567891n]);
  assert.match(await change("cancel"), /Nothing to do/);

  const metrics = await it.rest("/metrics");
  assert.match(metrics, /^mycnet_workflow_runs\{.*workflow="order",state="completed".* 1$/m);
  assert.equal(metrics.match(/^mycnet_workflow_finished_total\{.* 1$/gm).length, 3);
  assert.match(metrics, /^mycnet_workflow_attempts_total\{.*outcome="failed".* 3$/m);
  await it.node.stop();
  const log = Deno.readTextFileSync(`${it.folder}/audit.log`);
  assert.match(log, /"act":"read","what":"workflows\/order"/);
  assert.match(log, /"act":"write","what":"workflows\/order\/force-cancel\/<b>/);
});

clusterTest("runs and steps are paged, and a failing workflow hides no other", async () => {
  await using it = await start();
  const json = async (path: string) => JSON.parse(await it.rest(path));
  it.node.host(other, (steps, run) => Array.from({ length: steps }, () => run.random()).length);
  for (const steps of [1, 2, 1200]) {
    await (await it.node.workflow(other, `${steps}`).start(steps)).result();
  }
  const first = await json("other/runs?state=completed&limit=2");
  const last = await json(`other/runs?state=completed&after=${encodeURIComponent(first.next)}`);
  assert.deepEqual([...first.runs, ...last.runs].map((it) => it.id).sort(), ["1", "1200", "2"]);
  assert.equal((await json("other/run?id=1200")).next, 1000);
  assert.equal(JSON.parse(await it.command("show", "other", "1200", "--json")).steps.length, 1200);
  assert.equal((await json("other/run?id=0")).code, "not_found");

  const signal = `order/signal?name=confirm&id=${encodeURIComponent(hostile)}`;
  for (const key of "aab") assert.equal(await it.rest(signal, "1", { "idempotency-key": key }), "");
  assert.equal((await it.run.get()).signals.length, 2);

  it.node.use(({ service }, next) =>
    service === "other" ? Promise.reject(new CallError("unavailable", hostile)) : next()
  );
  assert.match(await it.command(), /^order +0 .*\nother +- .*<b>ada/m);
});

browserTest("the dashboard shows a timeline as text, and changes its run", async (browser) => {
  await using it = await start();
  await using command = startMycnet(["dashboard", ...it.config]);
  const { page, complaints } = await visit(browser, await command.line("its address", (it) => it));
  page.on("dialog", (it) => it.accept());
  /** Reloads first, so as not to wait for the page's next refresh. */
  const click = (label: string) => page.reload().then(() => press(page, label));
  const reaches = (state: string) => waitFor(state, it.run.get, (it) => it.state === state);
  await shows(page, "a", ".tile");
  await go(page, "workflows");
  await page.getByRole("link", { name: "1", exact: true }).click();
  await page.getByRole("button", { name: "<b>ada" }).click();
  await shows(page, "no <b>ada");
  await inspect(page, "workflows");
  await press(page, "Skip");
  await reaches("failed");
  await click("Retry");
  await it.isAtSignal();
  await click("Cancel");
  await reaches("cancelled");
  await click("Retry");
  await page.getByLabel("Signal name").fill("confirm");
  await page.getByLabel("Value (JSON)").fill('{"ok":true}');
  await press(page, "Send");
  assert.deepEqual([await it.run.result(), complaints], [{ ok: true }, []]);
});

/** Hosts 30 failed runs that have a status. */
async function failMany({ node }: Awaited<ReturnType<typeof start>>): Promise<void> {
  const shown = defineWorkflow("shown", { ...parts, status: z.string() });
  node.host(shown, (_, run) => {
    run.setStatus(`paying ${hostile}`);
    throw new Error("no");
  });
  for (let id = 0; id < 30; id++) {
    await assert.rejects((await node.workflow(shown, `${id}`).start(null)).result());
  }
}

clusterTest("the command shows a status, and changes many runs after a confirmation", async () => {
  await using it = await start();
  await failMany(it);
  assert.match(await it.command("show", "shown", "0"), /"status": "paying <b>/);
  const many = (verb: string, ...rest: string[]) =>
    it.command(verb, "shown", "--state=failed", ...rest);
  assert.match(await many("delete"), /--yes/);
  assert.match(await many("cancel", "-y"), /applies only to running/);
  assert.match(await many("delete", "0"), /an id or a filter/);
  assert.match(await many("delete", "-y", "--run-version=2"), /Deleted 0 failed runs/);
  assert.match(await it.command("delete", "order", hostile, "-y"), /is stuck, so it cannot/);
  assert.match(await it.command("cancel", "order", "--state=stuck", "--force"), /only to one run/);
  assert.match(await it.command("delete", "shown", "0", "-y"), /Deleted the run/);
  assert.match(
    await many("retry", "-y", "--since=1h", "--run-version=3"),
    /Retried 29 failed runs/,
  );
  assert.match(await it.rest("shown/count?state=failed&after=99.1.a"), /after: must be/);
  assert.match(await it.rest("order/bulk?action=delete&state=stuck", "{}"), /applies only to/);
  await it.node.stop();
  const log = Deno.readTextFileSync(`${it.folder}/audit.log`);
  assert.match(log, /"what":"workflows\/shown\/bulk-retry\/failed\?version=3/);
});

clusterTest("the longest cursor of a workflow with the most shards fits a request", async () => {
  await using it = await start();
  await it.node.host(defineWorkflow("wide", { ...parts, shards: 256 }), () => {}).whenReady();
  await (await it.node.workflow(defineWorkflow("wide", parts), "only").start(null)).result();
  const cursorOf = (shard: number) => `${shard}.${Number.MAX_SAFE_INTEGER}.${"0".repeat(22)}`;
  const after = Array.from({ length: 256 }, (_, shard) => cursorOf(shard)).join("_");
  assert.match(await it.rest(`wide/count?state=completed&after=${after}`), /"matched": ?1\b/);
});

browserTest("the dashboard shows a status, and deletes many runs or one", async (browser) => {
  await using it = await start();
  await failMany(it);
  await using command = startMycnet(["dashboard", ...it.config]);
  const { page, complaints } = await visit(browser, await command.line("its address", (it) => it));
  await shows(page, "a", ".tile");
  await go(page, "workflows?workflow=shown&state=failed");
  await press(page, "Delete many");
  await shows(page, "Selected: 30 runs.");
  await page.getByLabel("Version").fill("3");
  await press(page, "Count");
  await inspect(page, "workflow-bulk");
  await press(page, "Delete 30 runs");
  await shows(page, "No runs were found.");
  const run = await it.node.workflow(defineWorkflow("shown", parts), "last").start(null);
  await assert.rejects(run.result());
  await go(page, "workflows?workflow=shown&state=failed&id=last");
  await shows(page, "paying <b>ada");
  assert.deepEqual(complaints, []);
  page.once("dialog", (it) => it.accept());
  await press(page, "Delete");
  await waitFor("the deletion", run.get, (it) => it === undefined);
});

clusterTest("a run's steps, undos and children are in the trace of its start", async () => {
  await using cluster = await createTestCluster(2);
  const [host, caller] = cluster.nodes;
  const traces = { traced: [], plain: [] };
  const note = (id: string) => () => void traces[id].push(carriedTrace()?.traceId[0]);
  host.host(other, (id, run) => run.step("inner", note(id)));
  host.host(order, async (_, run) => {
    await run.step("first", note(run.id), { undo: note(run.id) });
    await run.signal("confirm");
    await run.step("second", note(run.id));
    await run.child("child", other, run.id);
    throw new Error("undo it");
  });
  const [traced, plain] = Object.keys(traces).map((id) => caller.workflow(order, id));
  await Promise.all([carryTrace(contextOf(7, 1), () => traced.start(null)), plain.start(null)]);
  for (const run of [traced, plain]) {
    await waitFor("the run to wait", run.get, (it) => it.state === "waiting");
    await carryTrace(contextOf(8, 1), () => run.signal("confirm", true));
    await assert.rejects(run.result(), { code: "run_failed" });
  }
  assert.deepEqual(traces, { traced: [7, 7, 7, 7], plain: Array(4).fill(undefined) });
});
