import assert from "node:assert/strict";
import { compareCosts, type SavedCosts, savedFormOf, type Verdict } from "./comparison.ts";
import { type Cost, countNames, type Counts } from "./cost.ts";
import { costRows } from "./rows.ts";

const call = { name: "call ×1", isChecked: true };

function costOf(callsByFile: Record<string, number>, others: Partial<Counts> = {}): Cost {
  const ones = Object.fromEntries(countNames.map((it) => [it, 1])) as Counts;
  const functions = Object.values(callsByFile).reduce((sum, it) => sum + it, 0);
  return { counts: { ...ones, functions, ...others }, callsByFile };
}

function compareCall(cost: Cost, row = call): Verdict {
  const saved = { "call ×1": costOf({ "link.ts": 300, "server.ts": 200 }) };
  return compareCosts(new Map([[row, cost]]), saved);
}

Deno.test("10% more function calls fail, and the files that gained most are named first", () => {
  assert.deepEqual(compareCall(costOf({ "link.ts": 290, "server.ts": 220, "new.ts": 40 })), {
    hasPassed: false,
    lines: [
      "call ×1: function calls rose from 500 to 550, by 10%",
      "    40 more in new.ts",
      "    20 more in server.ts",
      'If this change is intended, run "deno task costs --save", and commit ' +
      "bench/costs/saved.json with the reason.",
    ],
  });
});

Deno.test("noise, moved code, other counts and unchecked rows pass", () => {
  const passed = { hasPassed: true, lines: ["No checked row has risen by more than 5%."] };
  assert.deepEqual(compareCall(costOf({ "moved.ts": 520 })), passed);
  assert.deepEqual(compareCall(costOf({ "moved.ts": 480 })), passed);
  assert.deepEqual(compareCall(costOf({ "link.ts": 500 }, { "heap bytes": 9 })), passed);
  assert.deepEqual(compareCall(costOf({ "link.ts": 900 }), { ...call, isChecked: false }), passed);
});

Deno.test("a fall passes, and asks to save the counts", () => {
  const { hasPassed, lines } = compareCall(costOf({ "link.ts": 400 }));
  assert.ok(hasPassed);
  assert.equal(lines[0], "call ×1: function calls fell from 500 to 400, by 20%");
  assert.match(lines[1], /deno task costs --save/);
});

Deno.test("a count that has all but vanished fails", () => {
  const { hasPassed, lines } = compareCall(costOf({ "link.ts": 0 }));
  assert.ok(!hasPassed);
  assert.match(lines[0], /by 100%; check that they are still counted/);
});

Deno.test("a checked row without saved counts fails", () => {
  const { hasPassed, lines } = compareCall(costOf({ "link.ts": 1 }), { ...call, name: "new ×1" });
  assert.ok(!hasPassed);
  assert.equal(lines[0], "new ×1: no counts are saved");
});

Deno.test("saved costs are rounded and sorted, and only checked rows name their files", () => {
  const cost = costOf({ "b.ts": 1210.6, "rare.ts": 2, "a.ts": 20 }, { fsyncs: 0.04687 });
  const { counts, callsByFile } = savedFormOf(call, cost);
  assert.deepEqual([counts.functions, counts.fsyncs], [1230, 0.0469]);
  assert.deepEqual(Object.entries(callsByFile), [["a.ts", 20], ["b.ts", 1211]]);
  assert.deepEqual(savedFormOf({ ...call, isChecked: false }, cost).callsByFile, {});
});

Deno.test("the saved file has every row", () => {
  const text = Deno.readTextFileSync(new URL("./saved.json", import.meta.url));
  const saved: SavedCosts = JSON.parse(text);
  assert.deepEqual(Object.keys(saved), costRows.map((it) => it.name));
});
