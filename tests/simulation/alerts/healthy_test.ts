// A healthy cluster fires no alert, whatever work it does and however it is deployed.
import assert from "node:assert/strict";
import type { CronContext, Node } from "../../../mod.ts";
import { sleep } from "../queues/fixture.ts";
import {
  gateway,
  mails,
  note,
  order,
  pdf,
  price,
  renderOverHttp,
  ticket,
  ticketHandlers,
} from "./application.ts";
import { backupsToBucket } from "./bucket.ts";
import { minuteMs, type Site, siteTest } from "./site.ts";

async function program(node: Node): Promise<void> {
  node.serve(pdf, { render: () => sleep(50).then(() => {}) });
  node.work(mails, () => sleep(2000).then(() => {}));
  node.host(order, async (_, run) => {
    await run.step("pack", () => sleep(20_000));
    await run.sleep("cooling off", "12m");
  });
  node.host(ticket, ticketHandlers(async () => {}));
  node.follow(ticket, "search", () => {});
  node.handle(note, () => {});
  await node.subscribe(price, {}, () => {});
}

/** Has one node cause every kind of work. Returns the results of the runs, as they start. */
function startLoad(site: Site, node: Node): Promise<unknown>[] {
  const results: Promise<unknown>[] = [];
  site.every(5, () => node.client(pdf).render());
  site.every(5, () => renderOverHttp(node));
  site.every(2, () => node.publish(price, {}, 1));
  site.every(15, () => node.queue(mails).add(null));
  site.every(15, () => node.session(ticket, "t1").open());
  site.every(15, () => node.broadcast(note, 1, { reliability: "guaranteed" }));
  site.every(30, () => {
    if (results.length >= 10) return;
    const run = node.workflow(order, `o${results.length}`);
    results.push(run.start(null).then(() => run.result()));
  });
  return results;
}

/** Starts a node again, 20 s after each time that it ends in order to restart. */
async function supervise({ sim, nodes }: Site, id: string): Promise<void> {
  await nodes[id].value.closed;
  await sleep(20_000);
  await sim.restart(id);
}

siteTest("a rolling restart and a crash under all kinds of work fire no alert", async (site) => {
  let abortedRuns = 0;
  const tidy = ({ signal }: CronContext) =>
    sleep(8 * minuteMs, signal).catch((error) => {
      abortedRuns++;
      throw error;
    });
  const caller = await site.start("wabc", {
    plugins: { ...backupsToBucket("*/3 * * * *"), "public-gateway": gateway },
    async program(node) {
      if (node.id === "w") return;
      node.cron("tidy", "2-59/15 * * * *", tidy);
      await program(node);
    },
  });
  const results = startLoad(site, caller);
  await site.wait(2);
  const supervisors = [..."abc"].map((it) => supervise(site, it));
  await site.nodes.a.value.cluster.rollingRestart({ only: [..."abc"], delay: "30s", wait: 0 });
  await Promise.all(supervisors);
  assert.equal(abortedRuns, 1);
  await site.wait(7);
  site.nodes.b.crash();
  await site.wait(0.5);
  await site.sim.restart("b");
  await site.wait(8);
  assert.equal((await Promise.all(results)).length, 10);
  site.recording.expectNoneFired();
  site.recording.expectClear();
});

siteTest("a restart of the only server and worker fires no alert", async (site) => {
  const caller = await site.start("aw", {
    plugins: { "public-gateway": gateway },
    program(node) {
      if (node.id === "a") return;
      node.serve(pdf, { render() {} });
      node.work(mails, () => {});
    },
  });
  site.every(5, () => renderOverHttp(caller));
  site.every(15, () => caller.queue(mails).add(null));
  await site.wait(2);
  await site.sim.stop("w");
  await site.wait(1.5);
  await site.sim.restart("w");
  await site.wait(7);
  site.recording.expectNoneFired();
  site.recording.expectClear();
});

for (const end of ["throws", "is abandoned"]) {
  const tidy = ({ signal }: CronContext) =>
    sleep(3 * minuteMs, end === "throws" ? signal : undefined);
  const restart = async ({ sim }: Site) => {
    await sim.stop("a");
    await sim.restart("a");
  };

  siteTest(`a cron run that ${end} in a stop alerts only when it happens twice`, async (site) => {
    await site.start("a", { program: (node) => node.cron("tidy", "1-59/10 * * * *", tidy) });
    await site.wait(1);
    await restart(site);
    await site.wait(10);
    site.recording.expectNoneFired();
    await restart(site);
    await site.wait(7);
    site.recording.expectFiring("MycnetCronJobFails", { cron_job: "tidy" });
  });

  siteTest(`a daily cron run that ${end} in a stop alerts`, async (site) => {
    await site.start("a", { program: (node) => node.cron("tidy", "1 0 * * *", tidy) });
    await site.wait(1);
    await restart(site);
    await site.wait(7);
    site.recording.expectFiring("MycnetCronJobFails", { cron_job: "tidy" });
  });
}

siteTest("a backup that a stop interrupts has not failed while it is repeated", async (site) => {
  await site.start("a", { plugins: backupsToBucket("2 0 * * *") });
  site.bucket.delayMs = 20_000;
  await site.wait(1.5);
  await site.sim.stop("a");
  await site.sim.restart("a");
  await site.wait(0.6);
  site.recording.expectClear();
  await site.wait(2);
  assert.match(await site.mycnet("status"), /backup .* ago/);
});
