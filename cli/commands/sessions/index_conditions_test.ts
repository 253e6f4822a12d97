import assert from "node:assert/strict";
import { parseCondition, typeHint, whereOf } from "./index_conditions.ts";

const where = (...words: string[]) => JSON.parse(whereOf(words.map(parseCondition)));

Deno.test("a value has the type that it looks like, unless it is quoted", () => {
  const values = {
    "ada": "ada",
    "": "",
    "a=b": "a=b",
    "007": "007",
    "1e999": "1e999",
    "-1.5": -1.5,
    '"30"': "30",
    "30n": { $bigint: "30" },
    "false": false,
    "null": null,
    "2026-01-31": { $date: "2026-01-31T00:00:00.000Z" },
    "2026-01-31T09:30+01:00": { $date: "2026-01-31T08:30:00.000Z" },
  };
  for (const [text, json] of Object.entries(values)) {
    assert.deepEqual(where(`a.b=${text}`), { "a.b": json });
  }
  assert.deepEqual(where("a:gt=1", "a:lte=2"), { a: { gt: 1, lte: 2 } });
});

Deno.test("a malformed, inexact or repeated condition is refused", () => {
  const values = ['a="x', "a=2026-02-30", "a=2026-13-01", "a=9007199254740993"];
  for (const line of ["a", "=1", "a>=1", "a=1 a=2", "a=1 a:gt=2", "a:gt=1 a:gt=2", ...values]) {
    assert.throws(() => where(...line.split(" ")), { code: "usage" }, line);
  }
});

Deno.test("only a value that may have been misread gets a hint", () => {
  const hint = (word: string) => typeHint(parseCondition(word));
  assert.deepEqual([hint("a=ada"), hint('a="30"')], [undefined, undefined]);
  assert.match(hint("a=true")!, /a boolean.*a='"true"'/);
  assert.match(hint("a:gte=2026-01-31T09:30")!, /a:gte was read as a string. A date is/);
});

Deno.test("a day as a bound counts whole", () => {
  const [start, end] = ["00:00:00.000", "23:59:59.999"].map((it) => ({
    $date: `2026-01-31T${it}Z`,
  }));
  assert.deepEqual(where("a:gte=2026-01-31", "a:lte=2026-01-31"), { a: { gte: start, lte: end } });
  assert.deepEqual(where("a:gt=2026-01-31", "b:lt=2026-01-31"), {
    a: { gt: end },
    b: { lt: start },
  });
});
