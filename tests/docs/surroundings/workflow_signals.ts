/** The surroundings of the excerpts in docs/guides/workflow-signals.md. */
import { defineWorkflow, type WorkflowRun } from "@mycnet/runtime";
import { z } from "zod";

export const chat = defineWorkflow("chat", {
  version: 1,
  input: z.string(),
  status: z.string(),
  events: z.string(),
});
export declare const run: WorkflowRun<typeof chat>;
export declare const prompt: string;
export declare function askModel(prompt: string, signal: AbortSignal): AsyncIterable<string>;
