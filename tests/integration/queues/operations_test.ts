// Queues on real nodes: the command line, REST, the dashboard, traces and PostgreSQL.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineQueue, NonRetryableError } from "../../../mod.ts";
import { carriedTrace, carryTrace } from "../../../plugins/shared/calls/tracing.ts";
import { contextOf } from "../../../plugins/shared/calls/tracing_fakes.ts";
import { createTestCluster } from "../../../testing.ts";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { browserTest } from "../../harness/chromium.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { startMycnet } from "../../harness/processes.ts";
import { go, inspect, press, shows, visit } from "../admin/browser.ts";
import { add, patient, postgresTest } from "../transactions/postgres_fixture.ts";

const hostile = "<b>ada\u001b[2J/../&x=1";
const mails = defineQueue("mails", { version: 1, input: z.string(), output: z.string() });

/** A node with one job, which has failed and succeeds when it is retried. */
async function start() {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(await TestCluster.create([{ id: "a", type: "sclerotia" }]));
  await cluster.declare("a", []);
  const node = stack.use(await createNode({ config: cluster.configPath("a"), log() {} }));
  let runs = 0;
  node.work(mails, (it) => runs++ > 0 ? it : Promise.reject(new NonRetryableError(`no ${it}`)));
  const queue = node.queue(mails);
  await queue.add("<img src=x>", { id: hostile });
  await assert.rejects(queue.result(hostile), { code: "job_failed" });
  const config = ["--config", cluster.configPath("a")];
  return Object.assign(stack.move(), { node, queue, config, folder: cluster.folder });
}

clusterTest(
  "the command shows and changes jobs, which is audited and counted",
  async () => {
    await using it = await start();
    const run = async (...args: string[]) => {
      const command = await runMycnet(["queues", ...args, ...it.config]);
      return [...command.stdout, ...command.stderr].join("\n");
    };
    assert.match(await run("list", "mails", "failed"), /"<b>ada\\u001b.* failed .* no <img/);
    assert.match(await run("get", "mails", hostile), /"input": "<img src=x>".*Z +a +no <img/s);
    assert.match(await run("pause", "mail"), /mean "mails"/);
    await run("pause", "mails");
    await run("retry", "mails", hostile);
    assert.match(await run(), /^mails +1 +0 +0 +0 +0 +0 +\d+ s +1 +paused/m);
    const folder = `${it.folder}/.mycnet/nodes/a`;
    const headers = {
      authorization: `Bearer ${Deno.readTextFileSync(`${folder}/admin.token`).trim()}`,
    };
    const metrics = await (await fetch(`${it.node.adminAddress}/metrics`, { headers }))
      .text();
    assert.match(metrics, /^mycnet_queue_jobs\{.*queue="mails",state="waiting".*\} 1$/m);
    await run("resume", "mails");
    await it.queue.result(hostile);
    assert.match(await run("cancel", "mails", hostile), /has finished/);
    await it.node.stop();
    assert.match(
      Deno.readTextFileSync(`${folder}/audit.log`),
      /"act":"write","what":"queues\/mails\/retry\/<b>.*"queues\/mails\/cancel\/<b>/s,
    );
  },
);

browserTest(
  "the dashboard shows a failed job as text, and retries it",
  async (browser) => {
    await using it = await start();
    await using command = startMycnet(["dashboard", ...it.config]);
    const { page, complaints } = await visit(
      browser,
      await command.line("its address", (it) => it),
    );
    await shows(page, "a", ".tile");
    await go(page, "queues?queue=mails&state=failed");
    await press(page, JSON.stringify(hostile));
    await shows(page, "no <img src=x>");
    await inspect(page, "queues");
    await press(page, "Retry");
    await shows(page, "No jobs were found.");
    assert.deepEqual([await it.queue.result(hostile), complaints], ["<img src=x>", []]);
  },
);

clusterTest(
  "a job runs in the trace of its add, on another node of a test cluster",
  async () => {
    await using cluster = await createTestCluster(3);
    cluster.nodes[1].work(mails, () => `${carriedTrace()?.traceId[0]}`);
    const { add, result } = cluster.nodes[2].queue(mails);
    const added = await Promise.all([carryTrace(contextOf(7, 1), () => add("")), add("")]);
    assert.deepEqual(await Promise.all(added.map((it) => result(it.id))), ["7", "undefined"]);
  },
);

postgresTest(
  "commits together with a job",
  async ({ nodes: [node], databases: [database] }) => {
    const withdraw = (amount: number) =>
      node.transaction(async (tx) => {
        await tx.queue(mails).add(`${amount}`);
        await add(tx, database, 1, -amount);
      }, patient);
    await assert.rejects(withdraw(500), /check constraint/);
    await withdraw(5);
    assert.deepEqual(
      await Array.fromAsync(node.queue(mails).list("waiting"), (it) => it.input),
      ["5"],
    );
  },
);
