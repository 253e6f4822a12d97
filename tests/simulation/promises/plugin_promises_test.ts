// Checks each promise for work that a user's plugin registers and submits, with the same exceptions.
import { scenario } from "../harness.ts";
import { pluginKinds } from "./kinds/from_plugin.ts";
import { promises } from "./rows/all.ts";
import { checkedKinds } from "./rows/promise.ts";
import { sampled } from "../../harness/seeds.ts";

const options = { seeds: 1, runs: 1, stopNodes: false };

for (const promise of promises) {
  const checked = checkedKinds(promise, pluginKinds);
  const groups = promise.isAlone ? sampled(checked).map((kind) => [kind]) : [checked];
  for (const group of groups) {
    const subject = promise.isAlone ? `${promise.title}, ${group[0].name}` : promise.title;
    scenario(`${subject}, from a plugin`, options, (sim) => promise.check(sim, group));
  }
}
