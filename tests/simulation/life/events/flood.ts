/** One node makes far more requests than the hosts have time for. Only those may fail. */
import { offer, slowSteps } from "../../overload.ts";
import type { LifeEvent } from "../event.ts";

const seconds = 3;
const perSecond = 60;
const stepMs = 25;
const expected = ["answered", "overloaded", "deadline_exceeded", "unavailable"];

export const flood: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster, load } = life;
    const node = await cluster.whenRunning(cluster.anyHost());
    using _steps = slowSteps(stepMs);
    const floods = Array.from(life.workloads, async ([name, { excessRequest }]) => {
      if (excessRequest === undefined) return;
      const send = async () =>
        await cluster.whileAlive(node, excessRequest(node, { timeout: "1s" }));
      const outcomes = await offer(sim, perSecond, seconds, send);
      const summary = `the flood of ${name} ends with ${JSON.stringify(outcomes)}`;
      life.note(summary);
      const isShed = outcomes.answered > 0 &&
        Object.keys(outcomes).every((it) => expected.includes(it));
      if (!isShed) life.failUnlessDisturbed(summary);
    });
    await Promise.all([...floods, offer(sim, 2, seconds, () => load.rush())]);
  },
};
