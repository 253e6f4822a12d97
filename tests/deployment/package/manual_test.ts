// The manual is read from node_modules too, so the package has what its pages link to.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { linksOf } from "../../docs/links.ts";

const root = fileURLToPath(new URL("../../../", import.meta.url));

Deno.test("the npm package has the targets of the manual's links", () => {
  const args = ["pack", "--dry-run", "--ignore-scripts", "--json"];
  const [{ files }] = JSON.parse(execFileSync("npm", args, { cwd: root, encoding: "utf8" }));
  const paths: string[] = files.map((it) => it.path);
  const pages = paths.filter((it) => /^(docs\/.*|examples\/.*|README|CHANGELOG)\.md$/.test(it));
  assert.ok(pages.includes("examples/README.md"));
  const isPacked = (target: string) =>
    paths.some((it) => it === target || it.startsWith(target.replace(/\/?$/, "/")));
  const missing = pages.flatMap((path) =>
    linksOf({ path, text: readFileSync(root + path, "utf8") })
      .filter(({ target }) => !isPacked(target))
      .map(({ target }) => `${path}: ${target}`)
  );
  assert.deepEqual(missing, []);
});
