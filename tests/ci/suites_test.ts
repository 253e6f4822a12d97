import assert from "node:assert/strict";
import { globSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { readTree, root } from "../lint/tree.ts";
import {
  batchesOf,
  longTests,
  quickSample,
  testSets,
  typeCheckedFiles,
  weightOf,
} from "./suites.ts";

const { quick, slow } = testSets(readTree());

Deno.test("every test file in the repository is in exactly one set", () => {
  const found = globSync("**/{*_,*.,}test.{ts,tsx,mts,js,jsx,mjs}", {
    cwd: fileURLToPath(root),
    exclude: ["**/node_modules", "**/dist"],
  });
  assert.deepEqual([...quick, ...slow].toSorted(), found.toSorted());
});

Deno.test("the files that the sets list by name exist", () => {
  for (const path of quickSample) assert.ok(quick.includes(path), path);
  for (const path of longTests) {
    assert.ok([...quick, ...slow].includes(path), path);
  }
});

Deno.test("a new test is quick only if it is a unit test that needs no server", () => {
  const sets = testSets([
    { path: "core/a.ts", text: "" },
    { path: "core/a_test.ts", text: "" },
    { path: "plugins/b_test.ts", text: 'import { EtcdServer } from "../tests/harness/etcd.ts";' },
    { path: "tests/new/c_test.ts", text: "" },
    { path: "new/d.test.ts", text: "" },
  ]);
  assert.deepEqual(sets, {
    quick: ["core/a_test.ts"],
    slow: ["plugins/b_test.ts", "tests/new/c_test.ts", "new/d.test.ts"],
  });
});

Deno.test("source, examples and tests that assert a type are type-checked", () => {
  const checked = [
    { path: "new/a.ts", text: "" },
    { path: "examples/a_test.ts", text: "" },
    { path: "tests/integration/api/types/a.ts", text: "" },
    { path: "core/a_test.ts", text: "// @ts-expect-error -- it takes a number." },
  ];
  const unchecked = ["core/b_test.ts", "tests/harness/a.ts", "README.md"]
    .map((path) => ({ path, text: "" }));
  assert.deepEqual(typeCheckedFiles([...checked, ...unchecked]), checked.map(({ path }) => path));
});

Deno.test("a file's weight is one core unless it says otherwise", () => {
  const weight = (text: string) => weightOf({ path: "a_test.ts", text });
  assert.equal(weight(""), 1);
  assert.equal(weight("// About.\n// Test weight: 0.25 (waits for timers)\n"), 0.25);
  assert.equal(weight("// Test weight: all\n"), Infinity);
  assert.throws(() => weight("// Test weight: heavy\n"), /a_test.ts: .* got "heavy"/);
});

Deno.test("unit tests of a folder share a process, unless they need one for themselves", () => {
  const batches = batchesOf([
    { path: "plugins/a/x_test.ts", text: "" },
    { path: "plugins/a/deep/y_test.ts", text: "" },
    { path: "plugins/a/env_test.ts", text: "Deno.env" + '.set("A", "1")' },
    { path: "plugins/a/slow_test.ts", text: "// Test weight: 0.5" },
    { path: "tests/integration/a/x_test.ts", text: "" },
    { path: "tests/integration/a/y_test.ts", text: "" },
  ]);
  assert.deepEqual(batches.map((it) => it.length), [2, 1, 1, 1, 1]);
  const all = readTree().filter(({ path }) => quick.includes(path) || slow.includes(path));
  assert.deepEqual(new Set(batchesOf(all).flat()), new Set(all));
});
