/** An adder or a worker of BullMQ or pg-boss. Both keep completed jobs, as mycnet does. */
import { jobCommands } from "./job_load.js";
import { argument, fail, serveCommands } from "./serve.mjs";

const { server, port } = argument;

async function bullmq() {
  const { Queue, Worker } = await import("bullmq");
  const connection = { host: "127.0.0.1", port };
  const queue = new Queue("jobs", { connection, defaultJobOptions: { removeOnComplete: 10_000 } });
  return {
    add: (text) => queue.add("job", text),
    work: (handler) =>
      new Worker("jobs", handler, { connection, concurrency: 256 }).waitUntilReady(),
    pending: () => queue.getJobCountByTypes("waiting", "active"),
  };
}

async function pgBoss() {
  const { PgBoss } = await import("pg-boss");
  const boss = new PgBoss(`postgres://bench@127.0.0.1:${port}/postgres`).on("error", fail);
  await boss.start();
  await boss.createQueue("jobs");
  const count = "SELECT count(*)::int FROM pgboss.job WHERE state < 'completed'";
  // Its own `work` polls at most twice a second.
  const poll = async (handler) => {
    while (true) {
      const jobs = await boss.fetch("jobs", { batchSize: 256 });
      jobs.forEach(handler);
      if (jobs.length > 0) await boss.complete("jobs", jobs.map((it) => it.id));
      if (jobs.length < 256) await new Promise((resolve) => setTimeout(resolve, 50));
    }
  };
  return {
    add: (text) => boss.send("jobs", { text }),
    work: (handler) => void poll(handler).catch(fail),
    pending: async () => (await boss.getDb().executeSql(count)).rows[0].count,
  };
}

await serveCommands(jobCommands(await (server === "redis" ? bullmq() : pgBoss())));
