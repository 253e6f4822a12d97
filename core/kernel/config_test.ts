import fc from "fast-check";
import assert from "node:assert/strict";
import { copyRaw, durationMs, liveConfig, parseDuration, sameRaw } from "./config.ts";

Deno.test("durations are read in milliseconds", () => {
  const expected: [number | string, number][] = [
    ["100ms", 100],
    ["5s", 5000],
    ["1.1s", 1100],
    ["2m", 120_000],
    ["1h", 3_600_000],
    ["1d", 86_400_000],
    ["0s", 0],
    [250, 250],
    [0, 0],
  ];
  for (const [written, ms] of expected) assert.equal(durationMs(written), ms);
});

Deno.test("what is no duration is refused, naming the field and what would be one", () => {
  for (const written of ["", "5", "s", "-1s", "5 s", "1e3s", "5S", "1h30m", -1, NaN, Infinity]) {
    assert.equal(durationMs(written), undefined);
  }
  assert.equal(durationMs(`${"9".repeat(400)}d`), undefined);
  assert.throws(() => parseDuration("soon", "timeout"), {
    code: "invalid_argument",
    message: `timeout: "soon" is not a duration; write "5s", "100ms", "2m", "1h" or "7d"`,
  });
  assert.throws(() => parseDuration("5", "--delay"), {
    message: `--delay: "5" has no unit; write "5s" or "5ms"`,
  });
});

Deno.test("any JSON value is the same as its copy, and no longer the same once edited", () => {
  fc.assert(fc.property(fc.dictionary(fc.string(), fc.jsonValue(), { minKeys: 1 }), (value) => {
    const copy = copyRaw(value) as Record<string, unknown>;
    assert.deepEqual(copy, { ...value });
    assert.ok(sameRaw(value, copy) && sameRaw(copy, value));
    const [key] = Object.keys(copy);
    copy[key!] = [copy[key!]];
    assert.equal(sameRaw(value, copy), false);
  }));
});

Deno.test("the order of keys and undefined fields do not count; order in lists, null and types do", () => {
  assert.ok(sameRaw({ a: 1, b: { c: [1, 2] } }, { b: { c: [1, 2] }, a: 1, d: undefined }));
  const different: [unknown, unknown][] = [
    [{ a: null }, {}],
    [[1, 2], [2, 1]],
    [[1], [1, undefined]],
    [[], {}],
    [{ 0: "a" }, ["a"]],
    [1, "1"],
    [{ toString: 1 }, {}],
  ];
  for (const [a, b] of different) {
    assert.equal(sameRaw(a, b), false);
    assert.equal(sameRaw(b, a), false);
  }
});

Deno.test("functions and class instances are kept, and are the same only if they are identical", () => {
  const run = () => 1;
  const url = new URL("file:///a");
  const copy = copyRaw({ run, url });
  assert.ok(sameRaw(copy, { run, url }));
  assert.equal(sameRaw(copy, { run, url: new URL("file:///a") }), false);
});

Deno.test("a configuration that contains itself is refused", () => {
  const circular: { self?: unknown } = {};
  circular.self = circular;
  assert.throws(() => copyRaw(circular), RangeError);
});

interface Config {
  readonly size: number;
  readonly part: { readonly names: readonly string[]; readonly more?: string };
}

Deno.test("a configuration that is taken over reads as the present one, in its parts too", () => {
  const config: Config = { size: 1, part: { names: ["a"], more: "x" } };
  let offer: ((next: Config) => boolean) | undefined;
  const live = liveConfig<Config>({ config, onReconfigure: (accept) => void (offer = accept) });
  const { part } = live;
  assert.equal(offer!({ size: 2, part: { names: ["b", "c"] } }), true);
  assert.deepEqual(live, { size: 2, part: { names: ["b", "c"] } });
  assert.equal(live.part, part);
  assert.deepEqual(config, { size: 1, part: { names: ["a"], more: "x" } });
});
