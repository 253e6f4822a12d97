// Cron jobs whose handler kills its process each time.
import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { CronContext } from "../../../core/contracts/cron.ts";
import { cronRecords } from "../../../plugins/shared/coordination/cron_records.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Supervised } from "./supervised.ts";

const once = { seeds: 2, runs: 1, stopNodes: false } as const;
const three = ["a", "b", "c"];

/** Returns a pattern that is due once in the test, a minute from now. */
function inOneMinute(): string {
  const due = new Date(Date.now() + 60_000);
  return `${due.getUTCSeconds()} ${due.getUTCMinutes()} ${due.getUTCHours()} * * *`;
}

/** Returns the states of each job's runs. */
async function statesOf({ hosts }: Supervised): Promise<Record<string, string[]>> {
  const records = await cronRecords(hosts[0].value.get(coordination));
  return Object.fromEntries(records.map((it) => [it.name, it.runs.map((run) => run.state)]));
}

for (const [idempotent, crashes] of [[false, 1], [true, 4]] as const) {
  extendedScenario(
    `a run is lost after ${crashes} crashes (idempotent: ${idempotent})`,
    once,
    async (sim) => {
      let pattern: string;
      const cluster = await new Supervised(sim, { hosts: three, raft: true }).start((program) => {
        program.node.cron("huge", pattern ??= inOneMinute(), { idempotent }, program.die);
      });
      await sim.run(300_000);
      assert.equal(cluster.crashes.length, crashes);
      assert.deepEqual(await statesOf(cluster), { huge: ["lost"] });
      assert.match(cluster.logged(/cron job run was lost/).join(), /huge/);
    },
  );
}

scenario("other jobs finish beside one that kills", once, async (sim) => {
  let pattern: string;
  const cluster = await new Supervised(sim, { hosts: ["a"], raft: true }).start((program) => {
    const { node, sleep, die } = program;
    pattern ??= inOneMinute();
    node.cron("before", pattern, { idempotent: true }, () => sleep(20_000));
    node.cron("huge", pattern, { idempotent: true }, () => sleep(5000).then(die));
    node.cron("later", pattern, { idempotent: true }, () => sleep(20_000));
  });
  await sim.run(400_000);
  assert.equal(cluster.crashes.length, 4);
  assert.deepEqual(await statesOf(cluster), { before: ["done"], huge: ["lost"], later: ["done"] });
});

type Trouble = (sim: Simulation, id: string) => Promise<void>;

const restart: Trouble = async (sim, id) => {
  const node = sim.nodes.find((it) => it.name === id)!;
  await node.stop();
  await node.start();
};
const partition: Trouble = async (sim, id) => {
  using _cut = sim.partition([id], three.filter((it) => it !== id));
  await sim.run(30_000);
};
const troubles: [name: string, trouble: Trouble, obeysSignal: boolean][] = [
  ["partitions", partition, true],
  ["planned restarts", restart, true],
  ["planned restarts that the handler ignores", restart, false],
];
for (const [name, trouble, obeysSignal] of troubles) {
  extendedScenario(`${name} are not losses of a run`, once, async (sim) => {
    let pattern: string;
    const runners: string[] = [];
    const cluster = await new Supervised(sim, { hosts: three, raft: true }).start(({ node }) => {
      const handler = ({ signal }: CronContext) => {
        if (runners.push(node.id) > 6) return;
        return new Promise((_, reject) => {
          if (obeysSignal) signal.addEventListener("abort", () => reject(signal.reason));
        });
      };
      node.cron("long", pattern ??= inOneMinute(), { idempotent: true }, handler);
    });
    for (let round = 0; round < 6; round++) {
      await sim.until(() => runners.length > round, 120_000);
      await sim.run(10_000);
      await trouble(sim, runners[round]);
    }
    await sim.run(30_000);
    assert.deepEqual(await statesOf(cluster), { long: ["done"] });
  });
}
