import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "./define_session.ts";

/** Defines a session type whose method has these options. */
function defineWith(options: object) {
  const methods = { add: { input: z.int(), output: z.int(), ...options } };
  defineSession("account", { version: 1, state: z.int(), methods });
}

Deno.test("a misspelt option of a session's method is refused, with the right name", () => {
  defineWith({ outsideEffects: false, readOnly: true });
  const typos = { outsideEffect: "outsideEffects", readonly: "readOnly", anycopy: "anyCopy" };
  for (const [key, meant] of Object.entries(typos)) {
    const message = new RegExp(`unknown key "${key}", did you mean "${meant}"`);
    assert.throws(() => defineWith({ [key]: true }), { code: "invalid_argument", message });
  }
});

Deno.test("a string in place of a boolean is shown in quotes", () => {
  for (const key of ["outsideEffects", "readOnly"]) {
    assert.throws(() => defineWith({ [key]: "false" }), {
      message: `account/add has ${key}: "false"; it must be true or false`,
    });
  }
});
