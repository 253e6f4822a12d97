import assert from "node:assert/strict";
import { groupLength, sortedKeys } from "../../rows/row_order.ts";
import { GroupKeys } from "./group_keys.ts";

Deno.test("a group's ranges are in code point order after few and many new keys", () => {
  const letters = ["", "a", "b", "~", "\uffff", "\u{10000}"];
  const ends = letters.flatMap((a) => letters.flatMap((b) => letters.map((c) => a + b + c)));
  const all = [...new Set(ends)].map((it) => "x".repeat(groupLength) + it);
  const waiting = all.map((_, at) => all[at * 37 % all.length]);
  const bounds = all.filter((_, at) => at % 11 === 0);
  const group = new GroupKeys();
  const added: string[] = [];
  for (const count of [0, 1, 5, 100, 1, 40]) {
    for (const key of waiting.splice(0, count)) {
      group.add(key);
      added.push(key);
    }
    for (const range of bounds.flatMap((after) => bounds.map((it) => ({ after, before: it })))) {
      assert.deepEqual(group.between(range), sortedKeys(added, range));
    }
  }
});
