/** Every machine is replaced in turn: a new node joins, and an old one leaves. */
import { grow, retire } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const replace: LifeEvent = {
  kind: "planned",
  async run(life) {
    for (const host of [...life.cluster.hosts]) {
      await grow(life, host);
      await retire(life, host);
    }
  },
};
