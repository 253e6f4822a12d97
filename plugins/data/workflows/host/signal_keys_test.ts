import assert from "node:assert/strict";
import { withSignalKey } from "./signal_keys.ts";

Deno.test("a run's row keeps its last 256 signal keys, and passes the older ones on whole", () => {
  const keys = Array.from({ length: 300 }, (_, at) => `${at}`.padStart(16, "0"));
  const detailsOf = (hash: string): string[] => [`${hash}:claims`, `=${hash}:value/`];
  const moved = new Map<string, readonly string[]>();
  let entries: string[] = [];
  for (const hash of keys) {
    const key = { hash, value: "value", claims: "claims", client: undefined };
    entries = withSignalKey(entries, key, (old, its) => moved.set(old, its));
  }
  const kept = keys.slice(-256);
  assert.deepEqual(entries, [...kept.flatMap(detailsOf), ...kept]);
  assert.deepEqual([...moved], keys.slice(0, -256).map((it) => [it, [...detailsOf(it), it]]));
});
