// Checks each promise for all kinds of work that are not exempt from it.
import { scenario } from "../harness.ts";
import { kinds } from "./kinds/all.ts";
import { promises } from "./rows/all.ts";
import { reload } from "./rows/deploys.ts";
import { checkedKinds } from "./rows/promise.ts";

const options = { seeds: 1, runs: 1, stopNodes: false };

for (const promise of promises) {
  const checked = checkedKinds(promise, kinds);
  const groups = promise.isAlone ? checked.map((kind) => [kind]) : [checked];
  for (const group of groups) {
    const subject = promise.isAlone ? `${promise.title}, ${group[0].name}` : promise.title;
    scenario(`${subject}: ${promise.sentence}`, options, (sim) => promise.check(sim, group));
  }
}

scenario("a reload repeats no work that ends while it waits for another kind", options, (sim) => {
  // Whether a feed's batch is repeated depends on the order in which the plugins stop.
  // A timer's handler has 5 s, which may pass while the check waits for the cron job to start.
  const omitted = ["feed consumer", "timer"];
  return reload.check(sim, kinds.filter((it) => !omitted.includes(it.name)));
});
