import assert from "node:assert/strict";
import { z } from "zod";
import { renderSchema } from "../kit/describe_schema.ts";
import { defineTable } from "./define_table.ts";

// A generated client would require such a field, and so overwrite it in each update.
Deno.test("the description of an update has no defaults", () => {
  const { methods } = defineTable("posts", { state: z.object({ likes: z.int().default(0) }) });
  assert.match(JSON.stringify(renderSchema(methods.put.input, "input", {})), /"default"/);
  assert.doesNotMatch(JSON.stringify(renderSchema(methods.update.input, "input", {})), /"default"/);
});
