/** Each node in turn is drained, gets a changed configuration, and is restarted by a signal. */
import { reconfigure } from "../operator.ts";
import { drawChanges } from "../settings.ts";
import type { LifeEvent } from "../event.ts";

export const drain: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    for (const host of cluster.hosts.slice(0, 3)) {
      await life.load.rush();
      const node = await cluster.whenRunning(host);
      const changes = drawChanges(sim.random, node, 0.3);
      life.note(`${host.name} drains`);
      cluster.withdraw(node);
      await cluster.whileAlive(node, node.drain());
      life.drained.add(node);
      await reconfigure(life, changes);
      await sim.run(3000);
      life.load.burst();
      await sim.run(sim.random.pick([1000, 6000]));
      await life.load.rush();
      await cluster.stop(host);
      await sim.run(200 + sim.random.below(2000));
      await cluster.start(host);
      await life.health.untilGood();
    }
  },
};
