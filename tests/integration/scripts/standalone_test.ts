// A node without a folder refuses the work that it would lose, and names what it loses after all.
import assert from "node:assert/strict";
import { createNode, type Node, type NodeOptions } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";
import { mails, note, order } from "./definitions.ts";

/** Runs a program on a standalone node, and returns what its warnings name as lost. */
async function lostBy(program: (node: Node) => Promise<unknown>, options: NodeOptions = {}) {
  await using folder = await tempFolder();
  const lost: unknown[] = [];
  await using node = await createNode({
    ...options,
    cwd: folder.path,
    log(_level, message, fields) {
      if (message.includes("unfinished work")) lost.push([fields?.jobs, fields?.runs]);
    },
  });
  await program(node);
  await node.stop();
  return lost;
}

async function addJobs(node: Node): Promise<void> {
  node.work(mails, () => "sent");
  await node.queue(mails).addMany([{ input: "soon", delay: "1h" }, {
    input: "later",
    delay: "2h",
  }]);
}

async function startRun(node: Node): Promise<AsyncDisposable> {
  const hosting = node.host(order, (it, run) => run.sleep("wait", "1h").then(() => it));
  await node.workflow(order, "1").start("book");
  return hosting;
}

clusterTest("a standalone node names the jobs and runs that it loses", async () => {
  assert.deepEqual(await lostBy(addJobs), [["2 of mails", undefined]]);
  assert.deepEqual(await lostBy(startRun), [[undefined, "1 of order"]]);
  const unhosted = await lostBy(async (node) => {
    await using _hosting = await startRun(node);
  });
  assert.deepEqual(unhosted, [[undefined, "1 of order"]]);
});

clusterTest("it is silent if the work ends in the drain, or is on disk", async () => {
  const finished = await lostBy(async (node) => {
    const running = Promise.withResolvers<void>();
    const stopping = Promise.withResolvers<string>();
    node.work(mails, () => {
      running.resolve();
      return stopping.promise;
    });
    await node.queue(mails).add("now");
    await running.promise;
    void node.stop();
    stopping.resolve("sent");
  });
  assert.deepEqual(finished, []);
  assert.deepEqual(await lostBy(addJobs, { plugins: { databases: { folder: "data" } } }), []);
});

clusterTest("it refuses the jobs and starts that its process cannot run", async () => {
  const refusal = { code: "unavailable", message: /standalone/, remedy: /connect\(\)/ };
  const lost = await lostBy(async (node) => {
    await assert.rejects(node.queue(mails).add("now"), refusal);
    await assert.rejects(node.queue(mails).addMany([{ input: "now" }]), refusal);
    await assert.rejects(node.transaction((tx) => tx.queue(mails).add("now")), /standalone/);
    await assert.rejects(node.workflow(order, "1").start("book"), refusal);
    await assert.rejects(node.workflow(order, "1").execute("book"), refusal);
    node.host(note, {
      create: () => ({}),
      text(kind, { queue, workflow }) {
        if (kind === "job") queue(mails).add("now");
        else workflow(order, "1").start("book");
        return "done";
      },
    });
    for (const kind of ["job", "start"]) {
      await assert.rejects(node.session(note, "a").text(kind), /standalone/);
    }
  });
  assert.deepEqual(lost, []);
});

clusterTest("a cluster's node without a folder hosts no durable type", async () => {
  await using folder = await tempFolder();
  await using node = await createNode({
    config: false,
    cwd: folder.path,
    log() {},
    node: { bindAddress: "127.0.0.1:0" },
    plugins: {
      identity: { insecure: true },
      tcp: { insecure: true },
      tls: false,
      admin: false,
      "http-gateway": false,
      prometheus: false,
      file: { dir: "store" },
      raft: { bootstrap: true },
    },
  });
  const hosted = node.host(note, { create: () => ({}), text: (it) => it });
  assert.match(node.health().reasons.join(), /cannot host "note".*no disk storage.*mycnet init/);
  assert.doesNotMatch(node.health().reasons.join(), /kept in memory/);
  await assert.rejects(hosted.whenReady({ timeout: "1s" }));
  await assert.rejects(node.session(note, "a").text("hello", { timeout: "1s" }));
});
