/** Incidents of jobs, runs, cron jobs, timers and feeds. */
import { Database, mails, order, patientMails, ticket, ticketHandlers } from "./application.ts";
import type { IncidentScript } from "./incident.ts";
import { minuteMs, type Site } from "./site.ts";

const queue = { queue: "mails" };
const workflow = { workflow: "order" };
const type = { type: "ticket" };
const consumer = { type: "ticket", consumer: "search" };

/** Starts a node, and a database that is down. */
async function startBroken(site: Site) {
  const database = new Database();
  database.isDown = true;
  return { database, node: await site.start("a") };
}

export const workIncidents: Record<string, IncidentScript> = {
  async MycnetJobsFailed(site, incident) {
    const { node, database } = await startBroken(site);
    node.work(mails, database.query);
    await node.queue(mails).add(null, { id: "welcome" });
    await incident.fires({ after: 4, labels: queue, shows: [/welcome.*no database/] });
    database.isDown = false;
    await site.mycnet("queues retry mails welcome");
    await incident.clears(15);
  },

  async MycnetJobAttemptsFail(site, incident) {
    const { node, database } = await startBroken(site);
    node.work(patientMails, database.query);
    await node.queue(patientMails).add(null, { id: "welcome" });
    site.every(60, () => node.queue(patientMails).add(null));
    const shows = [/welcome/, /no database/];
    await incident.fires({ after: 17, labels: queue, shows, id: "welcome" });
    database.isDown = false;
    await incident.clears(10);
  },

  async MycnetQueueWithoutWorker(site, incident) {
    const node = await site.start("a");
    await node.queue(mails).add(null);
    await incident.fires({ after: 6, labels: queue, shows: [] });
    node.work(mails, () => {});
    await incident.clears(1);
  },

  async MycnetJobsWait(site, incident) {
    const database = new Database();
    database.delayMs = 2 * minuteMs;
    const node = await site.start("aw");
    node.work(mails, database.query, { concurrency: 1 });
    for (let count = 0; count < 20; count++) await node.queue(mails).add(null, { id: `m${count}` });
    await incident.fires({ after: 21, labels: queue, shows: [/m10/] });
    site.nodes.w.value.work(mails, database.query, { concurrency: 10 });
    await incident.clears(1);
  },

  async MycnetRunsFailed(site, incident) {
    const { node, database } = await startBroken(site);
    node.host(order, (_, run) => run.step("ship", database.query, { attempts: 1 }));
    await node.workflow(order, "o1").start(null);
    await incident.fires({ after: 1, labels: workflow, shows: [/o1.*no database/] });
    database.isDown = false;
    await site.mycnet("workflows retry order o1");
    await incident.clears(16);
  },

  async MycnetStepsFail(site, incident) {
    const { node, database } = await startBroken(site);
    node.host(order, (_, run) => run.step("ship", database.query, { attempts: 50 }));
    let runs = 0;
    site.every(60, () => node.workflow(order, `o${++runs}`).start(null));
    await incident.fires({ after: 18, labels: workflow, shows: [/o1 /, /no database/], id: "o1" });
    database.isDown = false;
    await incident.clears(10);
  },

  async MycnetRunsStuck(site, incident) {
    const { node, database } = await startBroken(site);
    node.host(order, async (_, run) => {
      await run.step("charge", () => {}, { undo: database.query, attempts: 1 });
      await run.sleep("cooling off", "1h");
    });
    await node.workflow(order, "o1").start(null);
    await site.sim.run(1000);
    await node.workflow(order, "o1").cancel();
    await incident.fires({ after: 20, labels: { ...workflow, state: "stuck" }, shows: [/o1/] });
    database.isDown = false;
    await site.mycnet("workflows retry order o1");
    await incident.clears(1);
  },

  async MycnetCronJobFails(site, incident) {
    const { node, database } = await startBroken(site);
    node.cron("tidy", "2 0 * * *", database.query);
    await incident.fires({ after: 7, labels: { cron_job: "tidy" }, shows: [/no database/] });
    database.isDown = false;
    await site.mycnet("cron run tidy");
    await incident.clears(1);
  },

  async MycnetCronJobOffSchedule(site, incident) {
    const node = await site.start("a");
    const database = new Database();
    database.delayMs = 20 * minuteMs;
    const job = node.cron("tidy", "* * * * *", database.query);
    const labels = { cron_job: "tidy", reason: "blocked" };
    await incident.fires({ after: 9, labels, shows: [/or run it less often/] });
    await job[Symbol.asyncDispose]();
    node.cron("tidy", "*/30 * * * *", database.query);
    await incident.clears(12);
  },

  async MycnetTimersFail(site, incident) {
    const { node, database } = await startBroken(site);
    node.host(ticket, ticketHandlers(database.query));
    await node.session(ticket, "t1").open();
    await incident.fires({ after: 17, labels: type, shows: [/t1/, /no database/] });
    database.isDown = false;
    await incident.clears(11);
  },

  async MycnetTimersStopped(site, incident) {
    const { node, database } = await startBroken(site);
    node.host(ticket, ticketHandlers(database.query, { attempts: 2 }));
    await node.session(ticket, "t1").open();
    await incident.fires({ after: 1, labels: type, shows: [/t1.*no database/] });
    await incident.clears(16);
  },

  async MycnetTimersLate(site, incident) {
    const database = new Database();
    database.delayMs = minuteMs;
    const node = await site.start("a");
    node.host(ticket, ticketHandlers(database.query), { maxConcurrentTimers: 1 });
    for (let count = 0; count < 20; count++) await node.session(ticket, `t${count}`).open();
    await incident.fires({ after: 11, labels: type, shows: [/t19/] });
    database.delayMs = 0;
    await incident.clears(2);
  },

  async MycnetFeedFails(site, incident) {
    const { node, database } = await startBroken(site);
    node.host(ticket, ticketHandlers(async () => {}));
    await node.session(ticket, "t1").open();
    node.follow(ticket, "search", database.query);
    await incident.fires({ after: 12, labels: consumer, shows: [/no database/] });
    database.isDown = false;
    await incident.clears(7);
  },

  async MycnetFeedLags(site, incident) {
    const node = await site.start("a");
    node.host(ticket, ticketHandlers(async () => {}));
    const following = node.follow(ticket, "search", () => {});
    site.every(30, () => node.session(ticket, "t1").open());
    await site.wait(1);
    await following[Symbol.asyncDispose]();
    await incident.fires({ after: 12, labels: consumer, shows: [/search.* a /] });
    node.follow(ticket, "search", () => {});
    await incident.clears(2);
  },
};
