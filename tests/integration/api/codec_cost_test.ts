/** Checks that V8 keeps the codec's compiled code, by a count instead of a clock. */
import assert from "node:assert/strict";
import { rootPath } from "../../harness/processes.ts";

/** A few are part of warming up. A loop of them has thousands. */
const maxDeoptimizations = 50;

const program = `
import { encodeShared } from "./protocols/codec/mod.ts";
const values = [{ a: 1 }, { b: 1 }, { c: 1 }, { d: 1 }, { e: 1 }, { versions: { 1: 5 } }];
for (let count = 0; count < 300_000; count++) encodeShared(values[count % values.length]);
console.log("done");
`;

Deno.test("an object with integer keys does not keep deoptimizing the encoder", async () => {
  const { stdout } = await new Deno.Command(Deno.execPath(), {
    args: ["eval", "--v8-flags=--trace-deopt,--no-concurrent-recompilation", program],
    cwd: rootPath,
    stderr: "inherit",
  }).output();
  const output = new TextDecoder().decode(stdout);
  assert.match(output, /done/);
  const count = output.split("[bailout").length - 1;
  assert.ok(count <= maxDeoptimizations, `V8 has discarded compiled code ${count} times`);
});
