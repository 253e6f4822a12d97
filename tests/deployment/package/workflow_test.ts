// The GitHub Actions workflow, and the versions that several files repeat.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { zodVersion } from "../../../cli/new/link.ts";
import { denoVersion } from "../../../cli/new/template.ts";
import { runtimeVersion } from "../../../core/contracts/node.ts";
import { rootPath } from "../../harness/processes.ts";
import { Shell } from "./fixture.ts";

const read = (path: string) => Deno.readTextFileSync(rootPath + path);
const hasActionlint = Deno.env.get("PATH")!.split(":").some((it) => existsSync(`${it}/actionlint`));

Deno.test("actionlint accepts the workflow", {
  ignore: !hasActionlint && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1",
}, async () => {
  await new Shell().run(["actionlint", ".github/workflows/ci.yml"], rootPath);
});

Deno.test("package.json has the version, exports and dependencies of deno.json", () => {
  for (const member of ["", "client/"]) {
    const [npm, deno] = ["package.json", "deno.json"].map((it) => JSON.parse(read(member + it)));
    assert.deepEqual([npm.name, npm.version, npm.license], [
      deno.name,
      runtimeVersion,
      deno.license,
    ]);
    const exported = Object.keys(npm.exports).filter((it) => it !== "./package.json");
    assert.deepEqual(exported, Object.keys(deno.exports));
    for (const [name, range] of Object.entries<string>(npm.peerDependencies ?? {})) {
      // Deno has no open ranges, and a pinned React would be a second copy beside the project's.
      // "x" means the same as "*", which JSR refuses.
      const version = range.startsWith(">=") ? "x" : range.slice("^".length);
      assert.equal(deno.imports[name], `npm:${name}@${version}`);
    }
  }
  assert.equal(JSON.parse(read("deno.json")).imports.zod, `npm:zod@${zodVersion}`);
});

Deno.test("the package, its build and CI use one version of Deno", () => {
  assert.equal(JSON.parse(read("package.json")).optionalDependencies.deno, denoVersion);
  for (
    const path of ["package.json", "client/package.json", ".ci/run", ".github/workflows/ci.yml"]
  ) {
    const named = new Set(Array.from(read(path).matchAll(/\bdeno@([\d.]+)/g), ([, it]) => it));
    assert.deepEqual([...named], [denoVersion], path);
  }
});
