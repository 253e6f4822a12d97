import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../../core/kit/define_session.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { Draft, Effects } from "./draft.ts";
import { afterFailure } from "./timer_rules.ts";

Deno.test("a misspelled option of a timer is refused", () => {
  const methods = { tick: { input: z.void(), output: z.void() } };
  const definition = defineSession("clock", { version: 1, state: z.int(), methods });
  const owner = { definition, host: fakeHost() };
  const draft = new Draft(owner, { method: "tick" }, { key: "k", effects: new Effects([]) });
  assert.throws(() => draft.setTimer("t", { method: "tick", after: 1, evry: 1 }), /mean "every"/);
});

Deno.test("a repeating timer is retried at its period only if it could run", () => {
  const policy = { everyMs: 2000, start: 0, attempts: 0 };
  const timer = { name: "t", due: 0, method: "tick", input: new Uint8Array(), failures: 9, policy };
  const retryAt = (counts) => afterFailure(timer, 0, 300_000, counts)[0].due;
  assert.deepEqual([true, false].map(retryAt), [2000, 30_000]);
});
