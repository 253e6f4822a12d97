// `mycnet sessions reshard`, as a process.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const ticket = defineSession("ticket", {
  version: 1,
  shards: 2,
  history: "1h",
  state: z.int(),
  methods: {
    add: { input: z.int(), output: z.int() },
    wait: { input: z.void(), output: z.void(), timeout: "60s" },
  },
});

clusterTest("the command estimates, is cancelled, and reshards", async () => {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await cluster.declare("a", [], { plugins: { admin: { bindAddress: "127.0.0.1:0" } } });
  const config = cluster.configPath("a");
  const start = (...words: string[]) => startMycnet(["sessions", ...words, "--config", config]);
  const outputOf = async (command) => {
    const { code } = await command.ended();
    return [...command.stdout, ...command.stderr, `exit ${code}`].join("\n");
  };
  const sessions = async (...words: string[]) => {
    await using command = start(...words);
    return await outputOf(command);
  };
  const reshard = (...words: string[]) => sessions("reshard", "ticket", ...words);
  await using node = await createNode({ config, log() {} });
  const released = Promise.withResolvers<void>();
  await node.host(ticket, {
    create: () => 0,
    add: (amount, context) => context.state += amount,
    wait: () => released.promise,
  }).whenReady();
  await node.session(ticket, "acme/1").add(5);

  assert.match(await reshard("--shards", "0"), /from 1 to 1024.*exit 2/s);
  assert.match(await reshard("--shards", "8"), /--drop-history.*exit 1/s);
  const wanted = ["--shards", "8", "--partitioned", "--drop-history"];
  assert.match(await reshard(...wanted, "--dry-run"), /to 8 shards, partitioned.*exit 0/s);

  // A running handler keeps it from copying.
  const waiting = node.session(ticket, "acme/2").wait();
  await using held = start("reshard", "ticket", ...wanted);
  await waitFor("the closing", () => node.health().reasons.join().includes("is being resharded"));
  assert.match(await reshard("--cancel", "--dry-run"), /cannot be combined.*exit 2/s);
  assert.match(await reshard("--cancel"), /Cancelled.*exit 0/s);
  assert.match(await outputOf(held), /keeps its 2 shards.*exit [1-9]/s);
  released.resolve();
  await waiting;

  assert.match(await reshard(...wanted), /Done: "ticket" has 8 shards, partitioned.*exit 0/s);
  assert.equal(await node.session(ticket, "acme/1").add(1), 6);
  assert.match(await sessions(), /8, partitioned.*its definition says 2 shards/s);
});
