// A plugin's file that was missing or broken loads once it is right.
import assert from "node:assert/strict";
import { TestNodes } from "../../../tests/doubles/node.ts";
import { tempFolder } from "../../../tests/harness/processes.ts";
import { waitFor } from "../../../tests/harness/wait.ts";

const pluginWith = (setup: string, head = "") =>
  `${head}
  export default {
    name: "audit",
    provides: { id: "audit", arity: "one" },
    needs: {},
    parse: (value) => ({ ok: true, value }),
    schema: () => ({}),
    permissions: () => ({}),
    setup() { ${setup} },
  };`;
const working = pluginWith("return {};");
const withImport = pluginWith("return {};", 'import "./lib.js";');

/** For each fault: the files as they are first, and those that repair them. */
const faults = {
  "is missing": [{}, { "audit.js": working }],
  "is still empty": [{ "audit.js": "" }, { "audit.js": working }],
  "has a syntax error": [{ "audit.js": "export default {" }, { "audit.js": working }],
  "throws as it loads": [{ "audit.js": "throw new Error('no')" }, { "audit.js": working }],
  "throws in its setup": [{ "audit.js": pluginWith("throw new Error('no');") }, {
    "audit.js": working,
  }],
  "imports a missing file": [{ "audit.js": withImport }, { "lib.js": "" }],
  "imports a broken file": [{ "audit.js": withImport, "lib.js": "const =" }, { "lib.js": "" }],
};

async function write(folder: string, files: Record<string, string>): Promise<void> {
  for (const [name, text] of Object.entries(files)) {
    await Deno.writeTextFile(`${folder}/${name}`, text);
  }
}

for (const [fault, [broken, repaired]] of Object.entries(faults)) {
  Deno.test(`a plugin whose file ${fault} starts once that is repaired, and only once`, async () => {
    await using folder = await tempFolder();
    await write(folder.path, broken);
    await using node = await new TestNodes().start("a", { cwd: folder.path });
    const reload = () => node.reconfigure({ plugins: { audit: { use: "./audit.js" } } });
    await assert.rejects(reload(), /audit/);
    await assert.rejects(reload(), /audit/);

    await write(folder.path, repaired);
    assert.deepEqual((await reload()).started.map(({ id }) => id), ["audit"]);
    await write(folder.path, { "audit.js": `${working} // New code waits for a restart.` });
    assert.deepEqual((await reload()).started, []);
  });
}

Deno.test("a refused file is applied without another edit once its plugin's file arrives", async () => {
  await using folder = await tempFolder();
  const declare = (plugins) =>
    write(folder.path, { "deno.json": JSON.stringify({ mycnet: { plugins } }) });
  await declare({});
  await using node = await new TestNodes().start("a", { config: `${folder.path}/deno.json` });
  await declare({ audit: { use: "./audit.js" } });
  await waitFor("the refusal", () => node.health().status === "degraded");

  await write(folder.path, { "audit.js": working });
  await waitFor("the reload", () => node.health().status === "healthy");
  assert.ok(node.plugins().some(({ id }) => id === "audit"));
});
