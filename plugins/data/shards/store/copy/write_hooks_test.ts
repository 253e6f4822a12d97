import assert from "node:assert/strict";
import { WriteHooks } from "./write_hooks.ts";

Deno.test("each hook sees the rows of earlier ones, and a cut sees all", () => {
  const hooks = new WriteHooks();
  const saved: string[] = [];
  hooks.saveForCut = (key) => void saved.push(key);
  for (const suffix of ["1", "2"]) {
    hooks.add(({ time, rows }) => {
      const derived = rows.map((it) => ({ ...it, key: it.key + suffix }));
      return { time, rows: [...rows, ...derived] };
    });
  }
  const { rows } = hooks.run({ time: 0, rows: [{ key: "a", value: undefined, due: 0 }] });
  assert.deepEqual(rows.map((it) => it.key), ["a", "a1", "a2", "a12"]);
  assert.deepEqual(saved, ["a", "a1", "a2", "a12"]);
});
