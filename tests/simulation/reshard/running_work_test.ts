// Reshardings under loads that involve several shards of the type.
import assert from "node:assert/strict";
import { z } from "zod";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { defineSession } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";
import { account, keysOf, World } from "./fixture.ts";

const user = defineSession("user", {
  version: 1,
  shards: 2,
  state: z.object({ n: z.int() }),
  methods: {
    follow: { input: z.string(), output: z.void() },
    bump: { input: z.void(), output: z.void() },
  },
});

scenario("a running handler may call its own type", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", (node) =>
    node.host(user, {
      create: () => ({ n: 0 }),
      async follow(other) {
        await new Promise((resolve) => setTimeout(resolve, 500));
        await node.session(user, other).bump();
      },
      bump: (_, { state }) => void state.n++,
    }));
  const node = cluster.node("a");
  await node.session(user, "y").bump();
  const call = node.session(user, "x").follow("y").then(() => "ok", (it) => it.message);
  const sinceMs = sim.now;
  const outcome = await node.get(sessions).reshard("user", { shards: 4 })
    .then((it) => it.phase, (it) => it.message);
  assert.deepEqual([outcome, await call, sim.now - sinceMs < 3000], ["done", "ok", true]);
});

extendedScenario("writes of unique values wait", once, async (sim) => {
  const world = await World.start(sim, "abc");
  const keys = keysOf(12);
  await world.addToEach(keys, 1);
  let isOver = false;
  const errors = [];
  const load = keys.map(async (key, own) => {
    for (let at = 0; !isOver; at++) {
      await world.session(key, world.cluster.node("abc"[own % 3])).claim(`${key}-${at}`, patient)
        .catch((it) => errors.push(`${it.code} ${it.message}`));
      await sim.run(10);
    }
  });
  await sim.run(100);
  const report = await world.reshard({ shards: 5 }).finally(() => isOver = true);
  await Promise.all(load);
  assert.deepEqual(errors, []);
  assert.ok(report.pauseMs < 2000, `${report.pauseMs}`);
});

scenario("queries and unique writes wait until the indexes are built", once, async (sim) => {
  const world = await World.start(sim, "a");
  const all = world.node.sessions(account);
  const keys = keysOf(800);
  await all.importMany(keys.map((key) => ({ key, state: { balance: 0, kind: "k", email: key } })));
  const outcomeOf = (work: Promise<unknown>) => work.catch((it) => it.code);
  const ask = (timeout: string) =>
    Promise.all([
      outcomeOf(all.index("byKind", { kind: "k" }).count({ timeout })),
      outcomeOf(world.session(`taken ${timeout}`).claim(keys.at(-1), { timeout })),
      outcomeOf(world.session(`free ${timeout}`).claim(timeout, { timeout })),
    ]);
  let outcomes;
  const onProgress = ({ phase }) => {
    if (phase !== "indexing") return;
    world.cluster.nodes.get("a").disk.delayMs = 300;
    outcomes = Promise.all([ask("500ms"), ask("60s")]);
  };
  await world.reshard({ shards: 1, onProgress });
  const [hasty, waiting] = await outcomes;
  assert.deepEqual(hasty, ["unavailable", "unavailable", "unavailable"]);
  assert.deepEqual(waiting, [800, "unique_violation", undefined]);
});
