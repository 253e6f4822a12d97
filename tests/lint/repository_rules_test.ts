import assert from "node:assert/strict";
import { repositoryRules } from "./rules.ts";
import { readTree, render } from "./tree.ts";

for (const [sentence, check] of Object.entries(repositoryRules(readTree()))) {
  Deno.test(sentence, () => {
    const found = check();
    if (found.length > 0) assert.fail(`\n${render(found)}\n`);
  });
}
