import assert from "node:assert/strict";
import { withSignalKey } from "./signal_keys.ts";

Deno.test("a run keeps the keys of its last 256 signals, after their claims", () => {
  const keys = Array.from({ length: 300 }, (_, at) => `key-${at}`);
  const entries = keys.reduce(
    (all: string[], hash) => withSignalKey(all, { hash, claims: "claims" }),
    [],
  );
  const kept = keys.slice(-256);
  assert.deepEqual(entries.slice(-256), kept);
  assert.deepEqual(entries.slice(0, -256), kept.map((key) => `${key}:claims`));
});
