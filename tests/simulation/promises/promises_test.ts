// Checks each promise for all kinds of work that are not exempt from it.
import { scenario } from "../harness.ts";
import { kinds } from "./kinds.ts";
import { promises } from "./promises.ts";

for (const { title, sentence, exempt, check } of promises) {
  const bound = kinds.filter(({ name }) => !(name in exempt));
  const options = { seeds: 1, runs: 1, stopNodes: false };
  scenario(`${title}: ${sentence}`, options, (sim) => check(sim, bound));
}
