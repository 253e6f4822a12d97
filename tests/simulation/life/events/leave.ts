/** A fourth node joins, and any node leaves. */
import { grow, retire } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const leave: LifeEvent = {
  kind: "planned",
  async run(life) {
    await grow(life);
    await retire(life, life.cluster.anyHost());
  },
};
