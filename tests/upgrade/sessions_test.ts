// Release 2 has no sessions, but as the Raft leader it stores their records.
import assert from "node:assert/strict";
import { running, TestCluster } from "../harness/cluster.ts";
import { nodeArguments, startDeno } from "../harness/processes.ts";
import { Bank } from "../integration/sessions/bank.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("sessions and transactions fail over while release 2 leads Raft", async () => {
  const hosts = ["x", "y", "z"];
  const ids = ["old", ...hosts];
  await using release = await Runtime.of(2);
  await using cluster = await TestCluster.create(
    ids.map((id) => ({ id, type: id === "old" ? "sclerotia" : "rhizomorph" })),
  );
  for (const id of ids) await cluster.declare(id, ids, { plugins: { greeter: undefined } });
  const args = [...nodeArguments, "--config", cluster.configPath("old")];
  // It is the only full node, so it is the leader throughout.
  await using old = await running(
    startDeno(["run", "--quiet", "-A", `${release.path}mod.ts`, ...args]),
    cluster.stateDir,
  );
  await using bank = new Bank(cluster);
  bank.start(hosts);
  await bank.progress(10);
  await bank.kill(["x"]);
  bank.start(["x"]);
  await bank.progress(10);
  await bank.check();
  assert.ok((await old.child.stop()).success, old.child.stderr.join("\n"));
});
