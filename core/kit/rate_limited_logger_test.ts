import assert from "node:assert/strict";
import { createLogger, type LogFields } from "../kernel/host.ts";
import { RateLimitedLogger } from "./rate_limited_logger.ts";

Deno.test("a line is written once in ten seconds for each matter, and says how often it was left out", () => {
  let now = 0;
  const lines: LogFields[] = [];
  const log = new RateLimitedLogger({
    now: () => now,
    log: createLogger((_, __, it) => lines.push(it)),
  });
  for (const matter of ["a", "b", "a", "a"]) log.say("warn", "It failed.", { matter }, matter);
  assert.deepEqual(lines.splice(0), [{ matter: "a" }, { matter: "b" }]);
  now = 10_000;
  log.say("warn", "It failed.", { matter: "a" }, "a");
  assert.deepEqual(lines.splice(0), [{ matter: "a", leftOut: 2 }]);

  for (let at = 0; at < 10_000; at++) log.say("warn", "It failed.", {}, `${at}`);
  assert(lines.length <= 101, `${lines.length} lines`);
});

Deno.test("after a burst, lines are written at level debug, and the next line counts them", () => {
  let now = 0;
  const lines: string[] = [];
  const sink = createLogger((level, message, fields) =>
    lines.push(`${level} ${message} ${fields?.leftOut ?? ""}`.trim())
  );
  const log = new RateLimitedLogger({ now: () => now, log: sink }, { burst: 2, everyMs: 1000 });
  for (const message of ["a", "a", "a", "a", "b"]) log.say("warn", message, {});
  now = 1000;
  log.say("warn", "a", {});
  assert.deepEqual(lines, ["warn a", "warn a", "debug a", "debug a", "warn b", "warn a 2"]);
});
