// A voter with a damaged disk is repaired by voters of the previous release.
import assert from "node:assert/strict";
import { cp } from "node:fs/promises";
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { createNode, type Node } from "../../mod.ts";
import { TestCluster } from "../harness/cluster.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import { waitFor } from "../harness/wait.ts";

const ids = ["a", "b", "c"];
const timeout = "60s";

/** Writes a value, and waits until all three voters have it. */
async function writeEverywhere(node: Node, value: number): Promise<void> {
  const numbers = node.store("numbers", z.int());
  await numbers.set("x", value, { timeout });
  const engine = node.get(coordination);
  await waitFor("three healthy voters", async () => {
    const { voters, spare } = await engine.status({ timeout });
    return voters.length === 3 && spare === 1 && node.health().status === "healthy";
  });
}

Deno.test("the previous release repairs a voter with an older or a damaged journal", async () => {
  await using previous = await Runtime.of(previousRelease);
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  for (const id of ids) await cluster.declare(id, ids, { plugins: { greeter: undefined } });
  await using a = previous.start("voter.ts", [cluster.configPath("a")]);
  await using _b = previous.start("voter.ts", [cluster.configPath("b")]);
  const start = () => createNode({ config: cluster.configPath("c"), log: () => {} });
  const store = `${cluster.stateDir}/nodes/c/store`;
  const [journal, older] = [`${store}/raft-00000001.journal`, `${cluster.folder}/older.journal`];
  const run = async (value: number) => {
    await using node = await start();
    await writeEverywhere(node, value);
  };
  await run(1);
  await a.type("3");
  // Either voter of the previous release may lead: a pause of one second causes an election.
  assert.match((await a.event("3 voters")).leader, /^[ab]$/);
  await cp(journal, older);
  await run(2);

  await cp(older, journal);
  await run(3);

  const damaged = await Deno.readFile(journal);
  damaged[40] ^= 1;
  await Deno.writeFile(journal, damaged);
  await using node = await start();
  await writeEverywhere(node, 4);
  assert.deepEqual(await Deno.readFile(`${store}/damaged-raft-00000001.journal`), damaged);
});
