import assert from "node:assert/strict";
import type { LiveRow, RowRange } from "../rows/row_order.ts";
import { readStep, scanInSteps } from "./scan.ts";

const all: RowRange = { after: "", before: "~" };

/** Returns a term whose rows are named `a`, `b` and so on, and have these sizes. */
function termWith(...sizes: number[]) {
  const rows = sizes.map((size, at): LiveRow => (
    { key: String.fromCharCode(97 + at), value: new Uint8Array(size), due: 0 }
  ));
  const events: string[] = [];
  return {
    rows,
    events,
    scan: ({ after, before }: RowRange) => rows.filter((it) => it.key > after && it.key < before),
    pause: () => Promise.resolve(void events.push("pause")),
  };
}

const keysOf = (rows: readonly LiveRow[]): string => rows.map((it) => it.key).join("");

Deno.test("a step ends at either limit, and says where to resume", () => {
  const term = termWith(1, 1, 1, 50, 1);
  const step = (after: string) => {
    const { rows, next } = readStep(term, { after, before: "~" }, { rows: 2, bytes: 10 });
    return [keysOf(rows), next];
  };
  assert.deepEqual(step(""), ["ab", "b"]);
  assert.deepEqual(step("c"), ["d", "d"]);
  assert.deepEqual(step("d"), ["e", undefined]);
  assert.deepEqual(step("e"), ["", undefined]);
});

Deno.test("a scan pauses between its steps, and sees the rows as they are then", async () => {
  const term = termWith(1, 1, 1, 1, 1, 1);
  for await (const rows of scanInSteps(term, all, { rows: 2, bytes: 10 })) {
    term.events.push(keysOf(rows));
    if (rows[0].key === "a") term.rows.splice(0, 3);
  }
  assert.deepEqual(term.events, ["ab", "pause", "de", "pause", "f"]);
});

Deno.test("a scan reads nothing once it is not wanted", async () => {
  const term = termWith(1, 1, 1);
  const isWanted = () => !term.events.includes("pause");
  for await (const rows of scanInSteps(term, all, { rows: 1, bytes: 10 }, isWanted)) {
    term.events.push(keysOf(rows));
  }
  assert.deepEqual(term.events, ["a", "pause"]);
});
