// Release 4 changes some strings. What it stored stays reachable.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { Runtime } from "./runtimes.ts";

const long = "x".repeat(210);

Deno.test("keys that release 4 changed reach its data", async () => {
  await using folder = await tempFolder();
  await using old = await Runtime.of(4);
  const run = async (runtime: Runtime, writer: string) => {
    const child = await runtime.run("awkward_text.ts", [folder.path, writer]);
    return await child.event<{ writers: string[]; values: string[] }>("found");
  };
  await old.run("bootstrap.ts", [folder.path]);
  await run(old, "old");

  const upgraded = await run(Runtime.current, "current");
  assert.deepEqual(upgraded.writers, ["old"]);
  assert.deepEqual(upgraded.values, [`\ufeff${long}`, `${long}\ufffd`, "\ufffd"]);
});
