import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { z } from "zod";
import { formatIssues } from "../../../core/kit/parsing.ts";
import { readLines } from "../../../core/kit/text_lines.ts";
import { outcomeOfLine, withRepeats } from "./session_bulk.ts";

const lineOf = (state) => ({ number: 1, text: JSON.stringify({ key: "k", state }) });

Deno.test("a key that comes twice has the same outcome in a dry run", async () => {
  const states = [{ a: 1, b: 2 }, { b: 2, a: 1 }, { a: 2, b: 1 }];
  const lines = states.map((it, at) => ({ ...lineOf(it), number: at + 1 }));
  const outcomesOf = (keeps) =>
    Array.fromAsync(
      withRepeats({ lines, unit: "line" }, keeps),
      (it) => outcomeOfLine(it, "changed", true),
    );
  const reason = "line 1 has the same key with another state";
  assert.deepEqual(await outcomesOf("first"), ["changed", "unchanged", { reason }]);
  assert.deepEqual(await outcomesOf("last"), ["changed", "unchanged", "changed"]);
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
