import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { z } from "zod";
import { formatIssues } from "../../../core/kit/parsing.ts";
import { readLines } from "../../../core/kit/text_lines.ts";
import { DryImport } from "../../../plugins/shared/shards/dry_import.ts";
import { outcomeOfLine } from "./session_bulk.ts";

const lineOf = (state) => ({ number: 1, text: JSON.stringify({ key: "k", state }) });

Deno.test("a dry run names a line that repeats a key with another state", () => {
  const dryImport = new DryImport(false);
  const outcomes = [1, 1, 2].map((it) => outcomeOfLine(lineOf(it), "changed", dryImport));
  assert.deepEqual(outcomes.slice(0, 2), ["changed", "unchanged"]);
  assert.match(outcomes[2].reason, /same key/);
});

Deno.test("a plain ISO date gets a hint", () => {
  const date = "2026-01-31T09:30:00Z";
  const refusal = { reason: formatIssues(z.date().safeParse(date).error.issues) };
  assert.match(outcomeOfLine(lineOf(date), refusal).reason, /"\$date"/);
  assert.equal(outcomeOfLine(lineOf({ $date: date }), refusal), refusal);
});

Deno.test("lines that end with CR alone get a hint", async () => {
  const lines = await Array.fromAsync(readLines([Buffer.from("{}\r\n{}\r{}\r")], 100));
  assert.equal(lines[0].text, "{}");
  assert.match(lines[1].problem, /LF or CRLF/);
});
