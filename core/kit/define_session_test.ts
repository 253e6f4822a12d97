import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "./define_session.ts";
import { consoleWarnings } from "./options.ts";

/** Defines a session type whose method has these options, and returns the warnings. */
function warningsOf(options: object) {
  const warnings = [];
  const { warn } = consoleWarnings.log;
  consoleWarnings.log.warn = (message, fields) => warnings.push({ message, ...fields });
  try {
    const methods = { add: { input: z.int(), output: z.int(), ...options } };
    defineSession("account", { version: 1, state: z.int(), methods });
  } finally {
    consoleWarnings.log.warn = warn;
  }
  return warnings;
}

Deno.test("a misspelled option of session methods gets a warning with the right name", () => {
  assert.deepEqual(warningsOf({ outsideEffects: false, readOnly: true }), []);
  for (const [key, meant] of [["outsideEffect", "outsideEffects"], ["readonly", "readOnly"]]) {
    const [{ message, option, known }] = warningsOf({ [key]: false });
    assert.equal(message, `Ignoring an unknown option, did you mean "${meant}"?`);
    assert.equal(option, key);
    assert.ok(known.includes(meant));
  }
  assert.throws(() => warningsOf({ timout: "1s" }), /did you mean "timeout"/);
});

Deno.test("a string in place of a boolean is shown in quotes", () => {
  for (const key of ["outsideEffects", "readOnly"]) {
    assert.throws(() => warningsOf({ [key]: "false" }), {
      message: `account/add has ${key}: "false"; it must be true or false`,
    });
  }
});
