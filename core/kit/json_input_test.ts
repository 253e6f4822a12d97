import assert from "node:assert/strict";
import { checkNesting, maxNesting, parseJsonc, parseJsonInput } from "./json_input.ts";

const nested = (depth: number): string => "[".repeat(depth) + "]".repeat(depth);

Deno.test("nesting is limited, and brackets in strings and comments do not count", () => {
  parseJsonInput(nested(maxNesting));
  assert.throws(() => parseJsonInput(nested(maxNesting + 1)), /nested more than 256 levels deep/);
  const open = "[".repeat(1000);
  checkNesting(`// ${open}\n/* ${open} */ ["\\"${open}"]`);
  assert.throws(() => checkNesting(`// it's a "\n${open}`), /nested/);
  assert.throws(() => checkNesting(`["\\\\", ${open}`), /nested/);
});

Deno.test("a syntax error gives none of the text", () => {
  const secret = "Qx7ZkWp3Rv9YbHs2";
  assert.throws(() => parseJsonInput(`[\n  "${secret}",]`), {
    message: "unexpected character outside double quotes",
  });
  const long = `${" ".repeat(20_000)}${secret}`;
  for (const text of [secret, long, `["${secret}`, `{"${secret}" 1}`, `["${secret}"] ${secret}`]) {
    assert.throws(
      () => parseJsonInput(text),
      (error: Error) => error.cause === undefined && !/Qx|s2/.test(error.message),
    );
  }
});

Deno.test("settings may have comments and trailing commas, and errors name their place", async () => {
  const text = '// it\'s "new"\r\n[{ /* a\n, b */ "url": "a//b/*c*/,]", }, 2,\n] //';
  assert.deepEqual(await parseJsonc(text, "rules"), [{ url: "a//b/*c*/,]" }, 2]);
  for (const text of ["[,]", "[1,,]", "[1] /* open", "[1/**/2]", "// only", '["a,]']) {
    await assert.rejects(parseJsonc(text, "rules"), { code: "config_unreadable" }, text);
  }
  await assert.rejects(parseJsonc("/* a\nb */ [1, secret]", "rules"), {
    message: "rules:2:10: invalid symbol",
  });
});
