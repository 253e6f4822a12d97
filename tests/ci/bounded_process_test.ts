import assert from "node:assert/strict";
import { maxOutputLength, runBounded } from "./bounded_process.ts";

const never = new Promise<void>(() => {});

Deno.test("a process that prints for ever is killed at its timeout", async () => {
  const command = ["sh", "-c", "while :; do echo still here; sleep 0.01; done"];
  const { success, output } = await runBounded(command, { timeoutMinutes: 0.002 });
  assert.equal(success, false);
  assert.match(output, /Killed: it did not finish in 0.002 minutes/);
});

Deno.test("a process that floods its output is killed before its timeout starts", async () => {
  const { success, output } = await runBounded(["yes"], { timeoutMinutes: 1, timeoutStart: never });
  assert.equal(success, false);
  assert.match(output, /Killed: it printed more than/);
  assert.ok(output.length < maxOutputLength / 10);
});

Deno.test("the time before the timeout's start does not count", async () => {
  const command = ["sh", "-c", "sleep 0.1; echo done"];
  const ended = await runBounded(command, { timeoutMinutes: 0, timeoutStart: never });
  assert.deepEqual(ended, { success: true, output: "done\n" });
});
