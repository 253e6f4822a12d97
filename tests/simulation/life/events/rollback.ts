/** Every node gets the next release, and then the previous one again. */
import { restart } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const rollback: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { cluster } = life;
    cluster.release++;
    await restart(life, cluster.hosts);
    cluster.release--;
    await restart(life, cluster.hosts);
  },
};
