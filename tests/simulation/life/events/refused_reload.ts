/** Good changes arrive together with an invalid value, and then with a plugin that cannot start. */
import assert from "node:assert/strict";
import { z } from "zod";
import { capability, definePlugin } from "../../../../plugin.ts";
import { reconfigure } from "../operator.ts";
import { describeChanges, drawChanges, withChanges } from "../settings.ts";
import type { LifeEvent } from "../event.ts";

const broken = definePlugin({
  name: "broken",
  summary: "Fails to start.",
  provides: capability("broken"),
  needs: {},
  config: z.strictObject({}),
  setup() {
    throw new Error("this plugin never starts");
  },
});

export const refusedReload: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    const draw = (share: number) => drawChanges(sim.random, cluster.worker.value, share);
    const invalid = { path: draw(0)[0].path, value: [[null]] };
    const failing = { path: ["plugins", "broken"], value: { use: broken } };
    for (const mistake of [invalid, failing]) {
      const changes = draw(0.5);
      await life.load.rush(sim.random.pick(cluster.serving).value);
      life.note(`nodes refuse ${mistake.path.join(".")}, with ${describeChanges(changes)}`);
      await Promise.all(cluster.serving.map(({ value: node }) => {
        const config = withChanges(cluster.configOf(node), [...changes, mistake]);
        return cluster.whileAlive(node, assert.rejects(cluster.reload(node, config)));
      }));
      await life.load.rush();
      await sim.run(1000);
    }
    await reconfigure(life, []); // The operator undoes the edit.
  },
};
