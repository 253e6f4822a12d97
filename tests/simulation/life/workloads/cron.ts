/** A cron job. Without a fault, it runs exactly once at each of its times. */
import { Effects } from "../effects.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const periodMs = 5000;

export function cron(life: Life): Workload {
  const effects = new Effects(life);
  let latestMs: number | undefined;
  return {
    host(node) {
      node.cron("report", `*/${periodMs / 1000} * * * * *`, async ({ at }) => {
        const id = `the report of ${at.toISOString()}`;
        const gapMs = at.getTime() - (latestMs ?? at.getTime());
        if (gapMs > periodMs) life.failUnlessDisturbed(`the run before ${id} was skipped`);
        latestMs = at.getTime();
        await effects.perform(node, id);
      });
    },
    check() {
      const ageMs = Date.now() - (latestMs ?? 0);
      return ageMs >= 0 && ageMs <= periodMs ? [] : [`the latest run was due ${ageMs} ms ago`];
    },
  };
}
