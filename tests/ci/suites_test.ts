import assert from "node:assert/strict";
import { globSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { readTree, root } from "../lint/tree.ts";
import { extendedTests, quickSample, slowUnitTests, testSets, typeCheckedFiles } from "./suites.ts";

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
  for (const path of [...extendedTests, ...slowUnitTests]) assert.ok(slow.includes(path), path);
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
