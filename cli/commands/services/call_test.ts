import assert from "node:assert/strict";
import { parseGatewayJson, parseUserJson } from "./call.ts";

Deno.test("integers keep every digit both ways, and other numbers stay what they are", () => {
  const text =
    '{"id":12345678901234567891,"few":-3,"real":1.5,"huge":1e300,"in":[9007199254740993]}';
  const sent = parseUserJson(text);
  assert.deepEqual(sent, {
    id: { $bigint: "12345678901234567891" },
    few: -3,
    real: 1.5,
    huge: 1e300,
    in: [{ $bigint: "9007199254740993" }],
  });
  assert.equal(
    JSON.stringify(parseGatewayJson(JSON.stringify(sent))),
    text.replace("1e300", "1e+300"),
  );
});

Deno.test("what only looks like a big integer is shown as it is", () => {
  for (
    const text of [
      '{"$plain":{"$bigint":"5"}}',
      '{"$bigint":"five"}',
      '{"$bigint":"5","b":1}',
      "null",
    ]
  ) {
    assert.equal(JSON.stringify(parseGatewayJson(text)), text);
  }
});
