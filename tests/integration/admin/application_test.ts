// The application as an operator sees it on real nodes, in the terminal and in the dashboard.
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import {
  createNode,
  defineQueue,
  defineService,
  defineWorkflow,
  NonRetryableError,
} from "../../../mod.ts";
import { browserTest } from "../../harness/chromium.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, inspect, shows, visit } from "./browser.ts";

const token = "0123456789-of-the-till";
const methods = { buy: { input: z.string(), output: z.int() } };
const shop = defineService("shop", { version: 1, methods });
const stock = defineService("stock", { version: 1, methods });
const mails = defineQueue("mails", { version: 1, input: z.any(), attempts: 1 });
const reports = defineQueue("reports", { version: 1, input: z.any() });
const ticket = defineWorkflow("ticket", {
  version: 1,
  input: z.any(),
  signals: { answered: z.any() },
});

function plantedBug(item: string): number {
  throw new TypeError(`no shelf for ${item}`);
}

/** The gateway and `shop` are on a, and `stock`, which `shop` calls, is on b. */
async function start() {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(
    await TestCluster.create([{ id: "a", type: "sclerotia" }, { id: "b", type: "rhizomorph" }]),
  );
  const gateway = { bindAddress: "127.0.0.1:0", services: ["shop"], tokens: { till: { token } } };
  await cluster.declare("a", [], { plugins: { "public-gateway": gateway } });
  await cluster.declare("b", ["a"]);
  const a = stack.use(await createNode({ config: cluster.configPath("a"), log() {} }));
  const b = stack.use(await createNode({ config: cluster.configPath("b"), log() {} }));
  b.serve(stock, { buy: (item) => item === "pear" ? 1 : plantedBug(item) });
  a.serve(shop, {
    buy(item, { log }) {
      log.info("Buying", { item });
      return a.client(stock).buy(item);
    },
  }, { authorize: () => true });
  await a.client(stock).buy("pear", { timeout: "2m" });
  return Object.assign(stack.move(), {
    a,
    cluster,
    mycnet: (...args: string[]) => mycnetAt(cluster, "a", ...args),
    /** Returns the id of a request that has failed. */
    async fail(item: string): Promise<string> {
      const response = await fetch(`${a.get(publicGateway).address}/services/shop/buy`, {
        method: "POST",
        headers: { authorization: `Bearer ${token}`, "content-type": "application/json" },
        body: JSON.stringify(item),
      });
      assert.equal(response.status, 500);
      assert.doesNotMatch(await response.text(), /shelf/);
      return response.headers.get("mycnet-request-id")!;
    },
  });
}

/** Leaves a failed job, a waiting one, and a run that has failed after its wait timed out. */
async function makeTrouble(node): Promise<void> {
  node.work(mails, () => Promise.reject(new Error("no address")));
  node.host(ticket, async (_, run) => {
    await run.signal("answered", { timeout: 1 });
    throw new NonRetryableError("no answer");
  });
  const { id } = await node.queue(mails).add(null);
  await assert.rejects(node.queue(mails).result(id), { code: "job_failed" });
  await node.queue(reports).add(null);
  await assert.rejects(node.workflow(ticket, "t1").execute(null), { code: "run_failed" });
}

clusterTest("a bug in a nested call on another node is found from its request id", async () => {
  await using it = await start();
  await it.fail("fig");
  const id = await it.fail("plum");
  await it.fail("date");
  const found = await it.mycnet("logs", "--request", id);
  assert.match(found, / a info Buying .*service=shop method=buy .*item=plum/);
  assert.match(found, / b error Service handler failed\. .*service=stock .*no shelf for plum/);
  assert.match(found, /^ +at plantedBug .*application_test\.ts/m);
  assert.doesNotMatch(found, /for fig|for date/);
  assert.match(await it.mycnet("logs", "--request", "0"), /^0 No node that answered has a line/);
  assert.match(await it.mycnet("logs", "--request", "a b"), /^2 .*mycnet-request-id/);
});

clusterTest("status names what needs attention, and its commands show it", async () => {
  await using it = await start();
  await makeTrouble(it.a);
  const status = await waitFor(
    "all parts",
    () => it.mycnet("status"),
    (text) => !text.includes("unknown"),
  );
  assert.match(status, /^0 /);
  assert.match(status, /^jobs +1 failed in mails: .*\n +the oldest has waited .* in reports/m);
  assert.match(status, / in reports, which has no worker: /);
  assert.match(status, /^runs +1 failed in ticket: /m);
  assert.match(status, /^backup +none recorded/m);
  const commands = [...status.matchAll(/`mycnet (\w+ list .*)`/g)].map((it) => it[1].split(" "));
  assert.equal(commands.length, 3);
  for (const args of commands) assert.match(await it.mycnet(...args), /^0 ID .*\n\S/);
  assert.match(await it.mycnet("queues", "list", "mails", "faild"), /^2 .*mean "failed"/);
  assert.match(await it.mycnet("workflows", "list", "ticket", "stuk"), /^2 .*mean "stuck"/);
  assert.match(await it.mycnet("logs", "--level", "warning"), /^2 .*--level "warning": must be/);
  assert.match(await it.mycnet("queues", "pause", "reports"), /^0 /);
  const isPaused = (text) => text.includes(" in reports, which is paused: ");
  await waitFor("the pause", () => it.mycnet("status"), isPaused);
  assert.match(await it.mycnet("backup", "one.backup"), /^0 /);
  const hasBackup = (text) => /^backup +.* ago \(.*manual\)/m.test(text);
  await waitFor("the backup", () => it.mycnet("status"), hasBackup);
  assert.match(
    await it.mycnet("workflows", "show", "ticket", "t1"),
    /wait for answered +signal +timed out/,
  );
});

browserTest(
  "the overview links to failures, and the logs are filtered by request",
  async (browser) => {
    await using it = await start();
    await makeTrouble(it.a);
    const id = await it.fail("<b>plum");
    await it.fail("fig");
    const [address] = /http:\S+/.exec(await it.mycnet("dashboard"))!;
    const { page, complaints } = await visit(browser, address);
    await shows(page, "Oldest waiting job");
    await shows(page, "None recorded");
    await inspect(page, "application");
    await page.getByRole("link", { name: "1 failed job" }).click();
    await shows(page, "The failed jobs of mails");
    await go(page, "");
    await page.getByRole("link", { name: "1 failed run" }).click();
    await page.getByRole("button", { name: "t1" }).click();
    await shows(page, "wait for answered");
    await shows(page, "timed out");
    await go(page, "logs");
    await shows(page, "no shelf for fig");
    await page.getByLabel("Request id").fill(id);
    await page.getByText("no shelf for fig").first().waitFor({ state: "detached" });
    await shows(page, /no shelf for <b>plum\s+at plantedBug/);
    await inspect(page, "logs");
    assert.deepEqual(complaints, []);
  },
);
