// Every link and every mention of a page leads somewhere, and the index lists every page.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { readTree, render, root } from "../lint/tree.ts";
import { checkIndex, checkLinks } from "./links.ts";

/** Snapshots and scripts name pages too, so this is every file but pictures and archives. */
const files = readTree((path) => !/\.(png|tgz|gz)$/.test(path));

Deno.test("every link and every mention of a page leads to a file, and to a heading there", () => {
  assert.equal(render(checkLinks(files, (path) => existsSync(new URL(path, root)))), "");
});

Deno.test("the index lists every page", () => {
  assert.equal(render(checkIndex(files)), "");
});

/** Not written as a part of the paths below, or the first test would report them. */
const docs = "docs";
const guide = {
  path: `${docs}/guides/a.md`,
  text: "# Use `a.b()`\n## Limits\n## Limits\n```sh\n# A comment\n```\n",
};

/** The findings for one file beside the guide. */
function findingsOf(path: string, ...lines: string[]): string[] {
  const findings = checkLinks([guide, { path, text: lines.join("\n") }], (it) => it === "examples");
  return findings.map(({ line, message }) => `${line}: ${message}`);
}

Deno.test("valid links, URLs and code are accepted", () => {
  const findings = findingsOf(
    `${docs}/b.md`,
    "# Top",
    "[a](guides/a.md#use-ab), [a](guides/a.md#limits-1), [top](#top), [folder](../examples)",
    `[other](https://example.com/${docs}/c.md), https://example.com/${docs}/c.md, \`list[0](x)\``,
    "```ts",
    "list[0](x);",
    "```",
  );
  assert.deepEqual(findings, []);
});

Deno.test("a link to a missing file or heading is reported", () => {
  const findings = findingsOf(
    `${docs}/b.md`,
    "[`a`](a.md)",
    "[a](guides/a.md#a-comment)",
    "[a](#limits)",
    "![a](a.png)",
    "[a]: guides/a.md#Limits",
  );
  assert.deepEqual(findings, [
    `1: ${docs}/a.md does not exist`,
    `2: ${guide.path} has no heading #a-comment`,
    `3: ${docs}/b.md has no heading #limits`,
    `4: ${docs}/a.png does not exist`,
    `5: ${guide.path} has no heading #Limits`,
  ]);
});

Deno.test("source that names a missing page or heading is reported", () => {
  const findings = findingsOf(
    "cli/a.ts",
    `// See ${guide.path}#limits, or "Limits" in ${guide.path}.`,
    `read("../${docs}/a.md");`,
    `// See ${guide.path}#options.`,
    `// See "All options" in ${guide.path}.`,
  );
  assert.deepEqual(findings, [
    `2: ${docs}/a.md does not exist`,
    `3: ${guide.path} has no heading #options`,
    `4: ${guide.path} has no heading #all-options`,
  ]);
});

Deno.test("a page that the index omits is reported", () => {
  const index = { path: `${docs}/README.md`, text: "[a](guides/a.md)" };
  const omitted = { path: `${docs}/guides/b.md`, text: "" };
  assert.deepEqual(checkIndex([index, guide, omitted]).map(({ path }) => path), [omitted.path]);
});
