/** A rolling restart with the next release of the application. */
import { restart } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const deploy: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { cluster } = life;
    cluster.release++;
    await restart(life, cluster.hosts);
  },
};
