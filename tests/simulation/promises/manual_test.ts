// Keeps the tables of the manual equal to what the simulations check.
import assert from "node:assert/strict";
import { kinds } from "./kinds.ts";
import { promises, type WorkPromise } from "./promises.ts";

const page = Deno.readTextFileSync(new URL("../../../docs/reference/promises.md", import.meta.url));

/** Returns the cells of the table under a heading, without its header and with plain links. */
function tableUnder(heading: string): string[][] {
  const section = page.split("\n## ").find((it) => it.startsWith(`${heading}\n`))!;
  const rows = section.replaceAll(/\[(.*?)\]\(.*?\)/g, "$1").split("\n")
    .filter((line) => line.startsWith("|"));
  return rows.slice(2).map((row) => row.split("|").slice(1, -1).map((cell) => cell.trim()));
}

function exemptionsOf({ exempt }: WorkPromise): string {
  const byReason = Map.groupBy(Object.keys(exempt), (kind) => exempt[kind]);
  const groups = Array.from(byReason, ([reason, names]) => `**${names.join(", ")}:** ${reason}`);
  return groups.join(" ");
}

Deno.test("the manual lists each promise with its exemptions", () => {
  const expected = promises.map((it) => [it.title, it.sentence, exemptionsOf(it)]);
  assert.deepEqual(tableUnder("Promises"), expected);
});

Deno.test("the manual lists each kind of work with its guarantee", () => {
  const expected = kinds.map((it) => [it.name, it.guarantee, it.isStored ? "yes" : "no"]);
  assert.deepEqual(tableUnder("Kinds of work"), expected);
});

Deno.test("each exemption names a kind of work", () => {
  const names = new Set(kinds.map((it) => it.name));
  const exempt = promises.flatMap((it) => Object.keys(it.exempt));
  assert.deepEqual(exempt.filter((name) => !names.has(name)), []);
});
