// Keeps the tables of the manual equal to what the simulations check.
import assert from "node:assert/strict";
import { kinds } from "./kinds/all.ts";
import { promises } from "./rows/all.ts";
import { pageStreams } from "./page_streams.ts";

const page = Deno.readTextFileSync(new URL("../../../docs/reference/promises.md", import.meta.url));
const exceptions = [...new Set(promises.flatMap((it) => it.exceptions))];

/** Returns the cells of the table under a heading, without its header and with plain links. */
function tableUnder(heading: string): string[][] {
  const section = page.split("\n## ").find((it) => it.startsWith(`${heading}\n`))!;
  const rows = section.replaceAll(/\[(.*?)\]\(.*?\)/g, "$1").split("\n")
    .filter((line) => line.startsWith("|"));
  return rows.slice(2).map((row) => row.split("|").slice(1, -1).map((cell) => cell.trim()));
}

/** The promises crash a server while a handler runs, when a `high` message is acknowledged. */
function guaranteeText({ name, guarantee }: typeof kinds[number]): string {
  return name === "high message" ? `${guarantee}, if acknowledged` : guarantee;
}

Deno.test("the manual lists each promise", () => {
  assert.deepEqual(tableUnder("Promises"), promises.map((it) => [it.title, it.sentence]));
});

Deno.test("the manual lists each exception", () => {
  const expected = exceptions.map((exception) => {
    const titles = promises.filter((it) => it.exceptions.includes(exception)).map((it) => it.title);
    return [titles.join(", "), exception.kinds.join(", "), exception.reason];
  });
  assert.deepEqual(tableUnder("Exceptions"), expected);
});

Deno.test("the manual lists each kind of work with its guarantee", () => {
  const expected = kinds.map((it) => [it.name, guaranteeText(it), it.isStored ? "yes" : "no"]);
  assert.deepEqual(tableUnder("Kinds of work"), expected);
});

Deno.test("the manual lists each stream of a page with its promise", () => {
  assert.deepEqual(tableUnder("Streams of a page"), pageStreams.map((it) => [it.name, it.promise]));
});

Deno.test("each exception names a kind of work", () => {
  const names = new Set(kinds.map((it) => it.name));
  assert.deepEqual(exceptions.flatMap((it) => it.kinds).filter((name) => !names.has(name)), []);
});
