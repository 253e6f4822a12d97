// The types of workflows. `deno task check` checks this file.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineWorkflow } from "../../../mod.ts";

const review = defineWorkflow("review", {
  version: 1,
  input: z.string().transform((it) => it.length),
  output: z.enum(["short", "long"]),
  signals: { limit: z.int() },
});

Deno.test("a workflow's input, signals and result are typed by its schemas", async () => {
  await using node = await createNode();
  node.host(review, async (length, run) => {
    const twice = await run.step("double", () => 2 * length, { undo: (it) => it.toFixed() });
    // @ts-expect-error: it may time out.
    const limit: number = await run.signal("limit", { timeout: "1h" });
    if (limit === 0) return run.continueAsNew("");
    return twice > limit ? "long" : "short";
  });
  const run = node.workflow(review, "r");
  // @ts-expect-error: the input is a string.
  await assert.rejects(run.start(5), { code: "invalid_argument" });
  await run.start("abc");
  // @ts-expect-error: there is no such signal.
  await assert.rejects(run.signal("other", 5), { code: "invalid_argument" });
  await run.signal("limit", 5);
  const result: "short" | "long" = await run.result();
  assert.equal(result, "long");
  // @ts-expect-error: that is no result.
  assert.throws(() => node.host(review, () => "medium"), { code: "duplicate_handler" });
});
