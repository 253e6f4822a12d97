import assert from "node:assert/strict";
import { createLogger } from "../kernel/host.ts";
import { handlerLog } from "./handler_log.ts";
import { requestIdKey, requestIdOf } from "./request_id.ts";

function open(subject) {
  const lines = [];
  const target = createLogger((level, message, fields) => lines.push({ level, message, fields }));
  return { lines, log: handlerLog(target, subject) };
}

Deno.test("the subject's fields come first, and no field replaces them", () => {
  const { lines, log } = open({ service: "shop", key: undefined });
  log.with({ item: "pear" }).warn("Sold out", { service: "other", key: 1 });
  assert.equal(lines[0].level, "warn");
  assert.equal(JSON.stringify(lines[0].fields), '{"service":"shop","item":"pear","key":1}');
});

Deno.test("an error is logged with its text and stack, and a message is always text", () => {
  const { lines, log } = open({});
  log.error("Failed", { cause: new TypeError("no pears") });
  log.error(new Error("no plums"));
  assert.match(lines[0].fields.cause, /no pears/);
  assert.match(lines[0].fields.stack, /handler_log_test\.ts/);
  assert.match(lines[1].message, /no plums/);
});

Deno.test("metadata that is no request id is neither logged nor stored as one", () => {
  const idOf = (id) => requestIdOf({ metadata: { [requestIdKey]: id } });
  assert.equal(idOf("a1"), "a1");
  for (const id of ["", "a".repeat(65), "a\nb"]) assert.equal(idOf(id), undefined);
});
