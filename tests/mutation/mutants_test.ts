import assert from "node:assert/strict";
import { readTree } from "../lint/tree.ts";
import { harmless } from "./harmless.ts";
import { instrument, mutantsOf } from "./mutants.ts";
import { isInScope } from "./scope.ts";

const text = `
  const seen = [];
  if (input < 0) return "negative";
  else if (input === 0) seen.push("zero");
  else seen.push(input > 9 ? "large" : "small");
  host.log.debug("Sorted an input.");
  host.mark?.("sorted");
  return seen.join();`;
const file = { path: "sample.ts", text: `function sample(input, host) {${text}}` };
const mutants = mutantsOf(file);

function resultsWith(active) {
  const body = `${instrument(file, mutants)}; return sample;`;
  const sample = new Function("isMutated", body)((number) => number === active);
  return [-1, 0, 5].map((it) => sample(it, { log: { debug() {} } })).join("/");
}

Deno.test("instrumented code behaves as before, and each mutant changes only its own place", () => {
  assert.equal(resultsWith(undefined), "negative/zero/small");
  assert.deepEqual(mutants.map((it, at) => [it.line, it.change, resultsWith(at)]), [
    [3, "negate", "small/negative/negative"],
    [3, "delete", "/zero/small"],
    [4, "negate", "negative/small/zero"],
    [4, "delete", "negative//small"],
    [5, "delete", "negative/zero/"],
    [5, "negate", "negative/zero/large"],
  ]);
});

Deno.test("each harmless mutant names one place in scope", () => {
  const files = readTree((path) => path.replace("./", "") in harmless).filter(isInScope);
  const known = files.flatMap(mutantsOf).map((it) => `${it.path} ${it.change} ${it.code}`);
  const listed = Object.entries(harmless)
    .flatMap(([path, reasons]) => Object.keys(reasons).map((it) => `${path} ${it}`));
  assert.deepEqual(listed.filter((it) => known.filter((other) => other === it).length !== 1), []);
});
