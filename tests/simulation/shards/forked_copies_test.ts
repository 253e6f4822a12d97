// A majority starts from old state, and goes on without the only copy that has the later writes.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession } from "../../../mod.ts";
import { changeGroup, once } from "../coordination/fixture.ts";
import { copyFolder, putFolderBack } from "../folder_copy.ts";
import { scenario } from "../harness.ts";
import { ProgramCluster } from "../sessions/program.ts";

const timeout = "60s";
const names = z.array(z.string());
const roll = defineSession("roll", {
  version: 1,
  shards: 1,
  state: names,
  methods: {
    append: { input: z.string(), output: z.void() },
    read: { input: z.void(), output: names, readOnly: true, anyCopy: true },
  },
});

function epochOn({ value }): number {
  return value.get(replicationLog).hosted.get("roll").replicator.shards[0].copy.epoch;
}

scenario("a copy with another history does not rejoin its shard as it is", once, async (sim) => {
  const handlers = {
    create: () => [],
    append: (name, { state }) => void state.push(name),
    read: (_, { state }) => state,
  };
  const cluster = await ProgramCluster.start(sim, "abc", (it) => it.host(roll, handlers), "abc", {
    file: {},
  });
  const nodes = [...cluster.nodes.values()];
  const absent = cluster.nodes.get(cluster.ownerOf("roll", "only"))!;
  const [restored, witness] = nodes.filter((it) => it !== absent);
  const rollOn = (node) => node.value.session(roll, "only");
  const append = async (name: string, count: number) => {
    for (let at = 0; at < count; at++) await rollOn(restored).append(name, { timeout });
  };
  await sim.run(2000);
  const copy = await copyFolder(restored);
  absent.crash();
  await append("lost", 10);
  await sim.run(2000);
  const forgottenEpoch = epochOn(witness);

  for (const node of [restored, witness]) node.crash();
  await putFolderBack(restored, copy);
  await Promise.all([restored.start(), absent.start()]);
  await append("kept", 3);
  // Under the same epoch, only the order of later events would decide whether the logs seem to match.
  assert.notEqual(epochOn(restored), forgottenEpoch);
  await witness.start();
  await sim.run(10_000);
  await changeGroup(restored.value, "recover");
  await sim.run(20_000);
  await append("kept", 17);
  await sim.until(() => nodes.every((it) => it.value.health().reasons.length === 0), 120_000);
  await sim.run(10_000);
  for (const node of nodes) {
    assert.deepEqual(await rollOn(node).read(), Array(20).fill("kept"), node.name);
  }
});
