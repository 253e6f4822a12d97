// An operator adds jobs and changes many at once: with the command line, REST and the dashboard.
import assert from "node:assert/strict";
import { z } from "zod";
import { cli, FakeIo, input } from "../../../cli/fakes.ts";
import { createNode, defineQueue, NonRetryableError, RetryLaterError } from "../../../mod.ts";
import { browserTest } from "../../harness/chromium.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, inspect, press, shows, visit } from "../admin/browser.ts";

const settings = { version: 3, input: z.string(), output: z.string() };
const mails = defineQueue("mails", settings);

async function start() {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(await TestCluster.create([{ id: "a", type: "sclerotia" }]));
  await cluster.declare("a", []);
  const node = stack.use(await createNode({ config: cluster.configPath("a"), log() {} }));
  const run = (...args: string[]) => mycnetAt(cluster, "a", "queues", ...args);
  /** Runs the command on a terminal, with a line on its standard input. */
  const type = async (line: string, ...args: string[]) => {
    const io = Object.assign(new FakeIo(), { isInteractive: true, stdin: input(`${line}\n`) });
    io.stderr.isTerminal = true;
    const { code, out, err } = await cli(["queues", ...args, "--state-dir", cluster.stateDir], io);
    return `${code} ${out}${err}`;
  };
  const folder = `${cluster.stateDir}/nodes/a`;
  const auditLog = async () => {
    await node.stop();
    return await Deno.readTextFile(`${folder}/audit.log`);
  };
  const queue = node.queue(mails);
  const counts = async () => (await queue.status()).counts;
  const parts = { cluster, node, queue, run, type, counts, folder, auditLog };
  return Object.assign(stack.move(), parts);
}

type Running = Awaited<ReturnType<typeof start>>;

/** Adds 600 jobs of the key `ada`, which is more than a page, and 100 of `bob`. */
async function addBacklog({ queue }: Running): Promise<void> {
  const job = (_: unknown, at: number) => ({ input: "hello", key: at < 600 ? "ada" : "bob" });
  await queue.addMany(Array.from({ length: 700 }, job));
}

/** Has the job `bad` fail with a cause, and another one hold the queue back. */
async function failAndHold({ node, queue }: Running): Promise<void> {
  await using _worker = node.work(mails, (text) => {
    if (text === "429") throw new RetryLaterError("1h", { hold: "queue" });
    throw new NonRetryableError("no mail", { cause: new Error("<i>refused\u001b[2J") });
  });
  await queue.add("hello", { id: "bad" });
  await assert.rejects(queue.result("bad"), { code: "job_failed" });
  await queue.add("429");
  await waitFor("the hold", async () => (await queue.status()).heldUntil !== undefined);
}

clusterTest("add keeps the queue's settings, and uses its version", async () => {
  await using it = await start();
  assert.match(await it.run("add", "mails", '"a"'), /^[1-9].*no queue "mails"/s);
  const small = it.node.queue(defineQueue("mails", { ...settings, maxWaiting: 3 }));
  await small.add("first", { delay: "1h" });
  assert.match(await it.run("add", "mail", '"a"'), /mean "mails"/);
  assert.match(await it.run("add", "mails", "a"), /not JSON/);
  assert.match(await it.run("add", "mails", '"a"', "--delay", "soon"), /delay.*must be a duration/);
  assert.match(await it.run("add", "mails", '"a"', "--replace"), /needs the id/);
  assert.match(await it.run("pause", "mails", "--id", "x"), /--id: applies only to queues add/);

  const flags = ["--id", "x", "--key", "ada", "--priority", "high", "--delay"];
  assert.equal(await it.run("add", "mails", '"old"', ...flags, "2090-01-31T12:00Z"), "0 x\n");
  const job = await small.get("x");
  assert.deepEqual([job?.key, job?.priority, job?.at.getUTCFullYear()], ["ada", "high", 2090]);
  assert.match(await it.run("add", "mails", '"ignored"', "--id", "x"), /Nothing was added/);
  assert.equal(await it.type('"new"', "add", "mails", "-", "--id", "x", "--replace"), "0 x\n");
  assert.match(await it.run("add", "mails", '"third"', "--delay", "1h"), /^0 @/);
  assert.match(await it.run("add", "mails", '"fourth"'), /is full/);

  const old = it.node.work(defineQueue("mails", { ...settings, version: 2 }), () => "too old");
  await waitFor("the refusal", async () => (await small.status()).unreadable === 1);
  await old[Symbol.asyncDispose]();
  it.node.work(mails, (text) => `sent ${text}`);
  assert.equal(await small.result("x"), "sent new");
  assert.match(await it.auditLog(), /"act":"write","what":"queues\/mails\/add\/x"/);
});

clusterTest("a bulk change counts first, and needs a confirmation", async () => {
  await using it = await start();
  await addBacklog(it);
  const cancel = ["cancel", "mails", "--state", "waiting", "--key", "ada"];
  const question = 'Cancel 600 waiting jobs of mails with the key "ada"?';
  assert.ok((await it.run(...cancel)).includes(`${question} To proceed, add --yes.`));
  assert.match(await it.type("", ...cancel), /^[1-9].*\[y\/N\].*nothing was changed/s);
  assert.match(await it.run(...cancel, "--until", "1h", "-y"), /^0 Cancelled 0 /);
  assert.equal((await it.counts()).waiting, 700);
  assert.match(await it.type("y", ...cancel), /^0 .*\[-+\] 0% {2}0 jobs.*Cancelled 600 /s);
  const retry = ["retry", "mails", "--state", "cancelled", "--since", "1h", "--yes", "--json"];
  assert.deepEqual(JSON.parse((await it.run(...retry)).slice(2)), { matched: 600, changed: 600 });
  await it.run("delete", "mails", "--state", "waiting", "--key", "bob", "--yes");
  assert.equal((await it.counts()).waiting, 600);

  await it.queue.add("hello", { id: "x" });
  assert.match(await it.run("delete", "mails", "x"), /confirmation required/);
  assert.match(await it.run("delete", "mails", "x", "--yes"), /^0 Deleted the job/);
  assert.match(await it.run("destroy", "mails"), /all its jobs \(now 600\) for good\? To proceed/);
  assert.match(await it.type("yes", "destroy", "mails"), /Deleted the queue mails and its 600/);
  assert.match(await it.run(), /There are no queues/);
  assert.match(
    await it.auditLog(),
    /"write","what":"queues\/mails\/bulk-cancel\/waiting\?key=ada".*delete\/x.*mails\/destroy/s,
  );
});

clusterTest("a mistaken filter changes nothing", async () => {
  await using it = await start();
  await it.queue.add("hello", { id: "x" });
  const waiting = ["--state", "waiting"];
  for (
    const [args, message] of [
      [[], /expected an id, or --state/],
      [["--state", "running"], /delete applies only to waiting/],
      [["x", ...waiting], /not both/],
      [["x", "--key", "ada"], /not both/],
      [[...waiting, "--key", ""], /key.*must be a string of 1 to/],
      [[...waiting, "--since", "yesterday"], /--since "yesterday"/],
      [[...waiting, "--since", "2030"], /--since "2030"/],
      [[...waiting, "--until", "2030-01-31T12:00"], /--until/],
    ] as const
  ) assert.match(await it.run("delete", "mails", "--yes", ...args), message);

  const token = (await Deno.readTextFile(`${it.folder}/admin.token`)).trim();
  for (const query of ["", "state=running", "state=waiting&kee=a", "state=waiting&since=1"]) {
    const url = `${it.node.adminAddress}/api/v1/queues/mails/bulk?action=delete&${query}`;
    const headers = { authorization: `Bearer ${token}` };
    const response = await fetch(url, { method: "POST", headers });
    assert.equal(response.status, 400, await response.text());
  }
  assert.equal((await it.counts()).waiting, 1);
});

clusterTest("the command shows a failure's causes and stack, and a hold", async () => {
  await using it = await start();
  await failAndHold(it);
  const shown = await it.run("get", "mails", "bad");
  assert.match(shown, /caused by: .*<i>refused.*\n +at .*bulk_operations_test\.ts/s);
  assert.ok(!shown.includes("\u001b"));
  assert.match(await it.run(), /^mails .* held until 2\d+-/m);
});

browserTest(
  "the dashboard shows causes, changes many jobs and deletes a queue",
  async (browser) => {
    await using it = await start();
    await failAndHold(it);
    await addBacklog(it);
    await using command = startMycnet(["dashboard", "--config", it.cluster.configPath("a")]);
    const { page, complaints } = await visit(
      browser,
      await command.line("its address", (it) => it),
    );
    await shows(page, "a", ".tile");
    await go(page, "queues?queue=mails&state=failed&id=bad");
    await shows(page, /caused by: .*<i>refused/);
    await shows(page, "bulk_operations_test.ts");
    await shows(page, "held until");
    await inspect(page, "queue-failure");
    page.once("dialog", (dialog) => void dialog.accept());
    await press(page, "Delete");
    await shows(page, "No jobs were found.");

    await go(page, "queues?queue=mails&state=waiting");
    await press(page, "Cancel many");
    const { waiting } = await it.counts();
    await shows(page, `Selected: ${waiting} jobs.`);
    await page.getByLabel("Key").fill("ada");
    await page.getByLabel("Since").fill("2020-01-31T12:00");
    await press(page, "Count");
    await shows(page, "Selected: 600 jobs.");
    await page.getByLabel("Key").press("Enter"); // Only the button confirms.
    await inspect(page, "queue-bulk");
    assert.equal((await it.counts()).waiting, waiting);
    await press(page, "Cancel 600 jobs");
    await shows(page, "done with 600 jobs", "body");
    assert.equal((await it.counts()).waiting, waiting - 600);

    // An open list of jobs could be read again after the deletion, which answers 404.
    await go(page, "queues?queue=mails");
    await press(page, "Delete the queue mails");
    await page.getByLabel("Type mails to confirm").fill("mails");
    await press(page, "Delete the queue and all its jobs");
    await shows(page, "No queues.");
    assert.deepEqual(complaints, []);
  },
);
