/** The promise about work that is a program's first statement. */
import type { Node } from "../../../../mod.ts";
import { checkEach, lanesOf } from "../lane.ts";
import { World } from "../world.ts";
import { noCaller, type WorkPromise } from "./promise.ts";

export const start: WorkPromise = {
  title: "start",
  sentence: "Right after a start, before its caller has reached any node, it is not lost.",
  exceptions: [noCaller],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const world = await World.start(sim, lanes);
    let id = "new";
    const program = (node: Node): void => {
      for (const lane of lanes) lane.submit(node, lane.inputOf(id));
    };
    sim.link("newcomer", "server", { delay: { kind: "constant", ms: 20 } });
    const newcomer = await world.startCaller("newcomer", program);
    await sim.run(10_000);
    id = "restarted";
    newcomer.crash();
    await newcomer.start();
    await sim.run(10_000);
    checkEach(lanes, (lane) => {
      lane.assertRanOnce("new");
      lane.assertRanOnce("restarted");
    });
  },
};
