/** What a client loads for its first call, and how it behaves while it loads the rest. */
import assert from "node:assert/strict";
import { z } from "zod";
import { makeCluster } from "../../../bench/lib/cluster.ts";
import { createNode, defineService } from "../../../mod.ts";
import { rootPath, startDeno } from "../../harness/processes.ts";
import { askForNotes, counter, flow, jobs, note, thrice } from "./first_use.ts";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string() } },
});

async function startServer(stateDir) {
  const node = await createNode({
    config: false,
    node: { cluster: "bench", stateDir, id: "server", bindAddress: "127.0.0.1:0" },
    plugins: { admin: false },
  });
  node.serve(greeter, { hello: (name) => name });
  node.handle(note, () => {});
  node.handle(askForNotes, async (isWanted) => {
    if (isWanted) {
      await thrice((it) => node.send("client", note, { ...it }, { reliability: "high" }));
    }
    return null;
  });
  await Promise.all([
    node.work(jobs, ({ n }) => n),
    node.host(flow, ({ n }) => n),
    node.host(counter, { create: () => ({ n: 0 }), add: (n, { state }) => state.n += n }),
  ].map((it) => it.whenReady()));
  return node;
}

Deno.test("a client in a new process", async (t) => {
  await using cluster = await makeCluster([{ id: "server", type: "sclerotia" }, {
    id: "client",
    type: "hyphae",
  }]);
  const { stateDir } = cluster;
  await using server = await startServer(stateDir);
  const [seed] = server.addresses;
  const run = (name) => async () => {
    await using child = startDeno([
      "run",
      "-A",
      `${import.meta.dirname}/first_use.ts`,
      name,
      stateDir,
      seed,
    ], { cwd: rootPath });
    assert.ok((await child.ended()).success, child.stderr.join("\n"));
  };
  await t.step("keeps the checks, order and arguments of its first calls", run("calls"));
  await t.step("uses sessions, queues and workflows in its first transaction", run("transaction"));
  await t.step("stores its first messages and jobs although it stops at once", run("stop"));
});
