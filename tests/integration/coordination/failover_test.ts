/**
 * Agreement between real processes: three full nodes decide, and this process, a client with keys of
 * its own, writes, locks and counts while they are killed and paused.
 */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { coordination, type CoordinationStatus } from "../../../core/contracts/coordination.ts";
import { createNode, type Node } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { rootPath, startDeno } from "../../harness/processes.ts";
import { ask, type RunningProcess, TestCluster } from "../../harness/cluster.ts";
import { waitFor } from "../../harness/wait.ts";

const voters = ["a", "b", "c"];

/** How often a voter is killed, the leader first. `MYCNET_VOTER_KILLS=25` runs more rounds. */
const kills = Number(Deno.env.get("MYCNET_VOTER_KILLS") ?? 1);

class Group implements AsyncDisposable {
  readonly running = new Map<string, RunningProcess>();
  readonly #stack = new AsyncDisposableStack();

  constructor(readonly cluster: TestCluster) {}

  async start(id: string): Promise<void> {
    this.running.set(id, this.#stack.use(await this.cluster.start(id)));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack[Symbol.asyncDispose]();
  }
}

/** Waits until the group has a leader and can lose a voter, and returns its status. */
function fullStrength(node: Node): Promise<CoordinationStatus> {
  return waitFor(
    "a leader and three voters",
    () => node.get(coordination).status(),
    ({ leader, voters, spare }) => leader !== undefined && voters.length === 3 && spare === 1,
  );
}

async function client(cluster: TestCluster): Promise<Node> {
  await cluster.declare("client", voters, {
    node: { bindAddress: false },
    plugins: { greeter: false, admin: false, "http-gateway": false },
  });
  return await createNode({ config: cluster.configPath("client"), watch: false, log: () => {} });
}

clusterTest(
  "what was written stays, once, while the nodes that decide are killed one after another",
  async (t) => {
    await using cluster = await TestCluster.create([
      ...voters.map((id) => ({ id, type: "sclerotia" as const })),
      { id: "client", type: "rhizomorph" },
      { id: "holder", type: "rhizomorph" },
    ]);
    for (const id of voters) await cluster.declare(id, voters);
    await using group = new Group(cluster);
    for (const id of voters) await group.start(id);
    await using node = await client(cluster);
    await fullStrength(node);
    const numbers = node.store("numbers", z.int());
    let [told, unknown, isOver] = [0, 0, false];
    const count = async () => {
      while (!isOver) {
        await numbers.update("count", (it) => (it ?? 0) + 1).then(() => told++, () => unknown++);
        await sleep(10); // Sets the rate.
      }
    };

    await t.step(`kill -9 of voters (${kills})`, async () => {
      const work = [count(), count()];
      using _load = { [Symbol.dispose]: () => void (isOver = true) };
      const first = voters.indexOf((await fullStrength(node)).leader!);
      for (let time = 0; time < kills; time++) {
        const before = told;
        const id = voters[(first + time) % 3]!;
        await group.running.get(id)!.child.kill();
        group.running.delete(id);
        await waitFor("ten more writes", () => told - before, (more) => more >= 10);
        await group.start(id);
        await fullStrength(node);
      }
      isOver = true;
      await Promise.all(work);
      const value = await numbers.get("count") ?? 0;
      assert.ok(
        value >= told && value <= told + unknown,
        `${value} of ${told}, and ${unknown} unknown`,
      );
    });

    await t.step(
      "SIGSTOP of the leader: another one takes over, and the first comes back as a follower",
      async () => {
        const { leader, term } = await fullStrength(node);
        const paused = group.running.get(leader!)!;
        await paused.child.freeze();
        await numbers.set("after", 1, { timeout: "20s" });
        paused.child.thaw();
        const after = await fullStrength(node);
        assert.notEqual(after.leader, leader);
        assert.ok(after.term > term);
        assert.equal(await numbers.get("after"), 1);
      },
    );

    await t.step(
      "SIGSTOP of a holder: the lock moves on, and what he writes later is refused",
      async () => {
        await cluster.declare("holder", voters);
        const program = `${rootPath}tests/integration/coordination/lock_holder.ts`;
        await using holder = startDeno([
          "run",
          "--allow-all",
          program,
          cluster.configPath("holder"),
        ]);
        const { epoch } = await holder.event<{ epoch: number }>("holding");
        await holder.freeze();
        await using lock = await node.lock("till", { wait: "60s" });
        assert.ok(lock.epoch > epoch);
        await numbers.set("till", 1, { under: lock });
        await holder.type("write");
        holder.thaw();
        assert.deepEqual(await holder.event("wrote"), {
          event: "wrote",
          held: false,
          code: "lease_lost",
        });
        assert.equal(await numbers.get("till"), 1);
      },
    );

    await t.step(
      "two of three are lost for good: the last goes on alone, and those who come back join it",
      async () => {
        const before = await numbers.get("count");
        const a = group.running.get("a")!;
        const state = await ask(a, "/api/v1/coordination/state");
        const backup = new Uint8Array(await state.arrayBuffer());
        for (const id of ["b", "c"]) {
          await group.running.get(id)!.child.kill();
          group.running.delete(id);
        }
        const recovered = await ask(a, "/api/v1/coordination/state/recover", { method: "POST" });
        assert.deepEqual(await recovered.json(), {});
        assert.equal(await numbers.get("count", { timeout: "30s" }), before);
        // The recovery ends every session, and with it a write that is in flight at that moment.
        await numbers.set("later", 1).catch((error) => {
          assert.equal(error.code, "lease_lost");
          return numbers.set("later", 1);
        });
        for (const id of ["b", "c"]) await group.start(id);
        await fullStrength(node);
        assert.equal(await numbers.get("later"), 1);

        const cut = await ask(a, "/api/v1/coordination/state", {
          method: "POST",
          body: backup.subarray(0, backup.length - 3),
        });
        assert.match(await cut.text(), /not a complete coordination backup: it is truncated/);
        const whole = await ask(a, "/api/v1/coordination/state", { method: "POST", body: backup });
        assert.ok((await whole.json()).revision > 0);
        await fullStrength(node);
        assert.equal(await numbers.get("count", { timeout: "30s" }), before);
        assert.equal(await numbers.get("later"), undefined);
      },
    );
  },
);
