import assert from "node:assert/strict";
import fc from "fast-check";
import { maxTextLength, shorten, stackOf, textOf } from "./text.ts";

/** Values that throw when they are looked at, each in its own way. */
const hostile: Readonly<Record<string, () => unknown>> = {
  "without a prototype": () => Object.assign(Object.create(null), { status: 400 }),
  "a revoked proxy": () => {
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    return proxy;
  },
  "a message that throws": () =>
    Object.defineProperty(new Error(), "message", {
      get() {
        throw new Error("no");
      },
    }),
  "a stack that throws": () =>
    Object.defineProperty(new Error("it"), "stack", {
      get() {
        throw new Error("no");
      },
    }),
  "a text of itself that throws": () => ({
    toJSON() {
      throw new Error("no");
    },
    toString() {
      throw new Error("no");
    },
  }),
  "containing itself": () => {
    const it: Record<string, unknown> = {};
    return it.it = it;
  },
  "a symbol": () => Symbol("it"),
  "a function": () => () => {},
  "a message that is no text": () => Object.assign(new Error(), { message: Symbol("it") }),
};

for (const [name, make] of Object.entries(hostile)) {
  Deno.test(`a thrown value is rendered, whatever it is: ${name}`, () => {
    assert.match(textOf(make()), /./);
    assert.match(stackOf(make()), /./);
  });
}

Deno.test("an error says its message, an object what is in it", () => {
  assert.equal(textOf(new Error("no such order")), "no such order");
  assert.equal(textOf(Object.assign(Object.create(null), { status: 400 })), '{"status":400}');
  assert.equal(textOf({ message: "like an error" }), "like an error");
  assert.equal(textOf(undefined), "undefined");
  assert.equal(textOf(new TypeError("")), "TypeError");
  assert.equal(textOf({ amount: 10n }), '{"amount":"10"}');
});

Deno.test("a huge value gives a short text, and soon", () => {
  assert.equal(textOf("x".repeat(1 << 20)).length, maxTextLength);
  assert.ok(textOf(Array.from({ length: 1 << 20 }, () => "x")).length <= maxTextLength);
  assert.ok(stackOf(new Error("x".repeat(1 << 20))).length <= maxTextLength);
});

Deno.test("any value is rendered", () => {
  fc.assert(fc.property(fc.anything({ withNullPrototype: true, withBigInt: true }), (value) => {
    assert.equal(typeof textOf(value), "string");
  }));
});

Deno.test("a shortened text keeps to its length, is well formed, and ends in a mark", () => {
  assert.equal(shorten("abcd", 4), "abcd");
  assert.equal(shorten("abcde", 4), "abc…");
  assert.equal(shorten("ab😀e", 4), "ab\ufffd…");
});
