/** The promise about work that is committed with a change. */
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../../mod.ts";
import { kinds } from "../kinds/all.ts";
import { checkEach, lanesOf } from "../lane.ts";
import { World } from "../world.ts";
import type { WorkPromise } from "./promise.ts";

const inOwnShard = ["session call", "table operation", "timer"];
const others = kinds.filter((it) =>
  !inOwnShard.includes(it.name) && !it.define("any", 1).committed
);

const desk = defineSession("desk", {
  version: 1,
  state: z.int(),
  methods: { send: { input: z.any(), output: z.void() } },
});

export const order: WorkPromise = {
  title: "order",
  sentence: "If a handler or transaction has committed it, no request that follows the answer " +
    "overtakes it.",
  exceptions: [
    {
      kinds: inOwnShard,
      reason: "It is a part of the commit itself, which every later call of its key sees.",
    },
    { kinds: others.map((it) => it.name), reason: "It cannot be sent with a commit." },
  ],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const world = await World.start(sim, lanes, 3);
    const node = world.caller.value;
    for (const server of world.servers) {
      server.value.host(desk, {
        create: () => 0,
        send(work, context) {
          context.state++;
          if (work !== null) lanes[work.lane].adapter.committed!.submit(context, work.input);
        },
      });
    }
    await sim.run(10_000);
    const ways = {
      handler: (work) => node.session(desk, work.input.id).send(work),
      transaction: (work) =>
        node.transaction(async (tx) => {
          await tx.session(desk, work.input.id).send(null);
          await lanes[work.lane].adapter.committed!.submit(tx, work.input);
        }),
    };
    const overtaken = lanes.map((): string[] => []);
    for (const [at, lane] of lanes.entries()) {
      await world.assertWorks([lane], "first");
      for (const [way, commit] of Object.entries(ways)) {
        for (let round = 0; round < 10; round++) {
          const input = lane.inputOf(`${way}-${round}`);
          await commit({ lane: at, input });
          const { duplicate } = await lane.adapter.committed!.repeat(node, input);
          if (!duplicate) overtaken[at].push(input.id);
        }
      }
    }
    checkEach(lanes, (lane) => assert.deepEqual(overtaken[lanes.indexOf(lane)], []));
  },
};
