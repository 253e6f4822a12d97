import assert from "node:assert/strict";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { mergeChunks } from "./merge_chunks.ts";
import { write } from "./workspace.ts";

const files = {
  "mod.js": 'export const load = () => Promise.all([import("./a.js"), import("./b.js")]);',
  "portable.js": 'export { text } from "./text.js";',
  "a.js": 'import "node:net";\nexport { text } from "./text.js";',
  "b.js": 'var late = new Error("late");\nexport { late };',
  "text.js": 'export const text = "“naïve” 🍄";',
};

Deno.test("the files of a start are merged, apart from those that another group needs", async () => {
  const folder = await Deno.makeTempDir({ prefix: "mycnet-test-" });
  try {
    const [from, to] = [join(folder, "from"), join(folder, "to")];
    for (const [name, text] of Object.entries(files)) await write(join(from, name), text);
    await mergeChunks({
      from,
      to,
      entries: ["mod.js", "portable.js"],
      started: ["mod.js", "a.js", "b.js"],
      groups: { portable: ["portable.js"] },
    });
    const names = Array.from(Deno.readDirSync(to), (it) => it.name);
    assert.equal(names.length, 4);
    const portable = names.find((it) => it.startsWith("node-portable"))!;
    assert.doesNotMatch(Deno.readTextFileSync(join(to, portable)), /node:net|[\u0080-\uffff]/);
    const [a, b] = await (await import(pathToFileURL(join(to, "mod.js")).href)).load();
    assert.equal(a.text, "“naïve” 🍄");
    assert.equal(b.late.stack, "Error: late");
    assert.match(new Error().stack!, /merge_chunks_test/);
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
});
