import assert from "node:assert/strict";
import { config } from "./config.ts";
import { ListedNames } from "./listed_names.ts";

Deno.test("a listed service that stays missing is reported once, with the nearest name", async () => {
  const problems = [];
  const timers = [];
  const host = {
    after: (_ms, run) => (timers.push(run), { [Symbol.dispose]() {} }),
    log: { warn: (_line, { problem }) => problems.push(problem) },
  };
  const served = [{ name: "legacy", methods: [] }];
  const services = {
    records: () => [{ services: served }],
    list: () => served.map((service) => ({ service })),
  };
  using _names = new ListedNames(
    { host, services, isUnpublishedQueue: () => false },
    config.parse({ services: ["legcy", "late"] }),
    undefined,
  );
  await Promise.resolve();
  timers.shift()();
  served.push({ name: "late", methods: [] });
  for (let check = 0; check < 10; check++) timers.shift()();
  assert.equal(problems.length, 1);
  assert.match(problems[0], /"legcy".*did you mean "legacy"/);
});
