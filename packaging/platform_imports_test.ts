import assert from "node:assert/strict";
import { withPlatformImport } from "./platform_imports.ts";

const importOf = (bundled: string) =>
  /^import \{ (.*) \} from "#platform"/.exec(withPlatformImport(bundled))?.[1];

Deno.test("a bundle imports the globals that the runtime's modules use", () => {
  const code = 'Deno.stat(path);\nglobalThis.addEventListener("error", heard);\n';
  assert.equal(importOf(`// core/a.ts\n${code}`), "Deno");
  assert.match(withPlatformImport(`// core/a.ts\n${code}`), /globalEvents.*\.addEventListener/);
  assert.equal(importOf(`// cli/a.ts\n${code}`), undefined);
  assert.equal(importOf(`// ../npm/library/mod.js\n${code}`), undefined);
});

Deno.test("a name that a bundle declares or imports is left alone", () => {
  assert.equal(importOf("// plugins/a.ts\nnew Worker(url);\n"), "Worker");
  assert.equal(importOf("// plugins/a.ts\nvar Worker = class {};\nnew Worker();\n"), undefined);
  const imported = 'import {\n  Worker\n} from "./chunk.js";\n';
  assert.equal(importOf(`${imported}// plugins/a.ts\nnew Worker();\n`), undefined);
});

Deno.test("the build fails for a member that Node.js lacks, unless its feature needs Deno", () => {
  for (const member of ["Deno.symlink", "Deno.errors.Busy"]) {
    assert.throws(
      () => withPlatformImport(`// plugins/a.ts\n${member};\n`),
      new RegExp(`plugins/a.ts uses ${member}, which Node.js lacks`),
    );
  }
  assert.equal(importOf("// plugins/a.ts\nDeno.connectQuic();\n"), "Deno");
});
