import assert from "node:assert/strict";
import { repositoryRules } from "./rules.ts";
import { readTree, render } from "./tree.ts";

// `deno lint` runs the plugin on every file, but obeys ignore comments. Here they have no effect.
const rules = repositoryRules(readTree(), ({ text }) => text.includes("deno-lint-ignore"));

for (const [sentence, check] of Object.entries(rules)) {
  Deno.test(sentence, () => {
    const found = check();
    if (found.length > 0) assert.fail(`\n${render(found)}\n`);
  });
}
