/** A fourth node joins, and any node leaves. */
import { assertForgotten, grow, retire } from "../operator.ts";
import type { LifeEvent } from "../types.ts";

export const leave: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { cluster } = life;
    await grow(life, 1);
    const host = cluster.anyHost();
    await retire(life, host);
    await assertForgotten(life, host);
  },
};
