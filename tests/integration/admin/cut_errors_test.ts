// An error that is too long to be kept whole ends in a mark.
import assert from "node:assert/strict";
import { z } from "zod";
import { cli, FakeIo } from "../../../cli/fakes.ts";
import { views } from "../../../core/contracts/views.ts";
import { defineQueue, defineWorkflow, NonRetryableError } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { waitFor } from "../../harness/wait.ts";
import { lab, token } from "./fixture.ts";

const mails = defineQueue("mails", { version: 1, input: z.string() });
const order = defineWorkflow("order", { version: 1, input: z.null() });

function fail(): never {
  throw new NonRetryableError("§".repeat(5000), { cause: new Error("§".repeat(5000)) });
}

function assertMarked(text: string, what: string): void {
  assert.match(text, /§…/, what);
  assert.doesNotMatch(text, /§[^§…]/, what);
}

clusterTest("the errors of jobs, steps and cron jobs are marked where they are cut", async () => {
  await using it = await lab(1);
  const [node] = it.cluster.nodes;
  node.work(mails, fail);
  node.host(order, (_, run) => run.step("pay", fail));
  node.cron("sweep", "* * * * * *", fail);
  await node.queue(mails).add("", { id: "a" });
  await assert.rejects(node.queue(mails).result("a"));
  await assert.rejects((await node.workflow(order, "a").start(null)).result());

  for (const path of ["queues/mails/job?id=a", "workflows/order/run?id=a"]) {
    assertMarked(JSON.stringify((await it.ask(`/api/v1/${path}`)).body), path);
  }
  const cronJobs = async () => JSON.stringify(await node.get(views).read(node.id, "jobs"));
  assertMarked(await waitFor("a failed run", cronJobs, (text) => text.includes("§")), "cron");
  for (const command of ["queues list mails failed", "workflows show order a"]) {
    const io = new FakeIo();
    io.variables.MYCNET_TOKEN = token;
    const { out, err } = await cli([...command.split(" "), "--admin", it.address], io);
    assertMarked(out + err, command);
  }
});
