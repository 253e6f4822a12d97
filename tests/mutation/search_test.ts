import assert from "node:assert/strict";
import fc from "fast-check";
import { Search } from "./search.ts";

const mutants = Array.from({ length: 20 }, (_, at) => at);

/** @param tests for each test, whether it fails with some active mutants. */
async function search(tests) {
  const run = ({ firstTest, lastTest, active }) => {
    const test = tests.findIndex((fails, at) => at >= firstTest && at <= lastTest && fails(active));
    return Promise.resolve(test < 0 ? undefined : { test, name: `${test}`, suspects: active });
  };
  const caught = [];
  const broken = [];
  const listener = { caught: (it) => caught.push(it), broken: (it) => broken.push(it) };
  await new Search(mutants, { run }, listener).runBatch(["a_test.ts"]);
  return { caught: caught.sort((a, b) => a - b), broken };
}

Deno.test("a search finds exactly the mutants that some test catches", () =>
  fc.assert(fc.asyncProperty(fc.array(fc.subarray(mutants)), async (catches) => {
    const tests = catches.map((own) => (active) => active.some((it) => own.includes(it)));
    const expected = mutants.filter((it) => catches.flat().includes(it));
    assert.deepEqual((await search(tests)).caught, expected);
  })));

Deno.test("a test that always fails, or needs two mutants, catches none", async () => {
  const needsTwo = (active) => active.includes(3) && active.includes(4);
  const result = await search([() => true, needsTwo, (active) => active.includes(7)]);
  assert.deepEqual(result, { caught: [7], broken: ["0"] });
});

Deno.test("one chance failure catches no mutant", async () => {
  let hasFailed = false;
  const flaky = (active) => {
    if (active.includes(0)) return true;
    if (hasFailed || active.length !== 1) return false;
    hasFailed = true;
    return true;
  };
  assert.deepEqual((await search([flaky])).caught, [0]);
});
