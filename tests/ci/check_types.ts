/**
 * Type-checks source, examples, type tests and the code blocks of the documentation. `deno check`
 * has no option to leave files out.
 *
 * The dashboard is checked separately, so that the browser's globals are visible only to it. So is
 * protocols/, with no globals but those of the language.
 */
import { entryPoints } from "../../packaging/workspace.ts";
import { writeDocExamples } from "../docs/doc_examples.ts";
import { writeGuideBlocks } from "../docs/guide_blocks.ts";
import { readTree, root } from "../lint/tree.ts";
import { typeCheckedFiles } from "./suites.ts";

const dashboard = "plugins/operations/admin/dashboard/";

/** Runs `deno check`. Resolves to its exit code. */
async function check(operands: readonly string[]): Promise<number> {
  const args = ["check", "--quiet", ...operands];
  return (await new Deno.Command(Deno.execPath(), { args, cwd: root }).spawn().status).code;
}

const files = readTree();
// Deno skips a JavaScript file that lacks this comment.
const unchecked = files.filter(({ path, text }) =>
  path.startsWith(dashboard) && path.endsWith(".js") &&
  (!/^\/\*\*(?:(?!\*\/)[^])*\*\/\n\/\/ @ts-check\n/.test(text) || text.includes("@ts-nocheck"))
);
for (const { path } of unchecked) {
  console.error(`${path}: put "// @ts-check" after the first comment, and use no @ts-nocheck`);
}
const paths = typeCheckedFiles(files);
const folder = Deno.makeTempDirSync({ prefix: "mycnet-guides-" });
const outsideGuides = files.filter(({ path }) => !path.startsWith("docs/guides/"));
const blocks = [
  ...writeGuideBlocks(files, folder),
  ...writeDocExamples(outsideGuides, folder).map(({ path }) => path),
];
const codes = [
  await check([
    ...paths.filter((it) => it.startsWith(dashboard)),
    "tests/integration/admin/dashboard_types.ts",
  ]),
  await check([...paths.filter((it) => !it.startsWith(dashboard)), ...blocks]),
  await check(["--config", "protocols/pure.json", ...Object.values(entryPoints("protocols/"))]),
];
Deno.removeSync(folder, { recursive: true });
Deno.exit(unchecked.length > 0 ? 1 : Math.max(...codes));
