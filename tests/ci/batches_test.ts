import assert from "node:assert/strict";
import { readTree } from "../lint/tree.ts";
import { batchesOf } from "./batches.ts";
import { isTestFile } from "./suites.ts";
import { costReport, expectedTiming, readTimings, timingsIn } from "./timings.ts";

/** Batches files that are given as `[path, cpu, wall, text]`. */
function batch(...rows) {
  const timings = new Map(rows.map(([path, cpu, wall]) => [path, { cpu, wall }]));
  return batchesOf(rows.map(([path, , , text = ""]) => ({ path, text })), timings);
}

Deno.test("a file gets the cores that it has used, and a new file gets one", () => {
  const weights = [1, 3, 6, 11, 16].map((cpu) => batch(["a_test.ts", cpu, 10])[0].weight);
  assert.deepEqual(weights, [0.5, 0.5, 0.75, 1, 1.5]);
  assert.equal(batchesOf([{ path: "a_test.ts", text: "" }], new Map())[0].weight, 1);
  assert.equal(batch(["a_test.ts", 0, 0])[0].weight, 1);
  assert.equal(batch(["tests/simulation/a_test.ts", 1, 10])[0].weight, 1);
  assert.equal(batch(["a_test.ts", 1, 10, "// Runs alone: a port."])[0].weight, Infinity);
});

Deno.test("files of one kind and weight share a process, up to a duration", () => {
  const batches = batch(
    ["tests/integration/a", 25, 25],
    ["tests/integration/b", 1, 5],
    ["tests/integration/c", 1, 1, "Deno.env" + '.set("A", "1")'],
    ["tests/integration/d", 1, 1, "// Own process: it measures the heap."],
    ["plugins/e", 1, 1],
    ["tests/integration/f", 25, 25],
    ["tests/integration/g", 25, 25],
  );
  const names = batches.map(({ files }) => files.map(({ path }) => path.at(-1)).join(""));
  assert.deepEqual(names.sort(), ["af", "b", "c", "d", "e", "g"]);
});

Deno.test("batches get shorter towards the end of the work", () => {
  const rows = Array.from({ length: 100 }, (_, at) => [`tests/simulation/${at}`, 10, 10]);
  const seconds = batch(...rows).map((it) => it.seconds);
  assert.deepEqual(seconds, [330, 220, 150, 100, 60, 60, 60, 20]);
});

Deno.test("a file without a record is expected to be like its neighbours", () => {
  const cpuSeconds = { "core/a/x": 1, "core/a/y": 2, "core/a/z": 90, "tests/b/x": 40 };
  const timings = new Map(
    Object.entries(cpuSeconds).map(([path, cpu]) => [path, { cpu, wall: 99 }]),
  );
  assert.deepEqual(expectedTiming(timings, "core/a/new"), { cpu: 2, wall: 2 });
  assert.deepEqual(expectedTiming(timings, "tests/new/x"), { cpu: 40, wall: 40 });
  assert.deepEqual(expectedTiming(timings, "new/x"), { cpu: 5, wall: 5 });
});

Deno.test("every test file of the repository is in exactly one batch", () => {
  const files = readTree().filter(({ path }) => isTestFile(path));
  const batched = batchesOf(files, readTimings()).flatMap((it) => it.files);
  assert.deepEqual(batched.map((it) => it.path).sort(), files.map((it) => it.path).sort());
});

Deno.test("a file's time is that between two marks", () => {
  const output = "Times after loading: 1 1\nok\nTimes after a: 3 6\nTimes after all: 4 7\n";
  const { marks, total } = timingsIn(output);
  assert.deepEqual(marks.get("a"), { cpu: 2, wall: 5 });
  assert.deepEqual(total, { cpu: 4, wall: 7 });
});

Deno.test("a report names the ten slowest files, and each that has no record", () => {
  const measured = new Map(
    Array.from({ length: 12 }, (_, cpu) => [`file${cpu}`, { cpu, wall: 1 }]),
  );
  const recorded = new Map([...measured].slice(1));
  const report = costReport([...measured.keys()], measured, recorded);
  const [slowest, unrecorded] = report.split("Not in timings.txt");
  assert.deepEqual(slowest.match(/(?<=file)\d+/g).map(Number), [11, 10, 9, 8, 7, 6, 5, 4, 3, 2]);
  assert.deepEqual(unrecorded.match(/file\d+/g), ["file0"]);
});
