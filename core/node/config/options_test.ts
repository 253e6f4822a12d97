import assert from "node:assert/strict";
import { checkShape, mergeConfig, type MycnetConfig } from "./options.ts";

Deno.test("node and profiles are merged key by key, plugins instance by instance", () => {
  const file: MycnetConfig = {
    node: { id: "a", rack: "r1", metadata: { from: "file", kept: "no" } },
    plugins: { static: { seeds: ["a:1"] }, tls: { bindAddress: "a:1" }, quic: false },
    profiles: {
      "sclerotia-hyphae": { encryption: "high" },
      "hyphae-hyphae": { compression: "low" },
    },
  };
  const program: MycnetConfig = {
    node: { rack: "r2", metadata: { from: "program" } },
    plugins: { static: { seeds: ["b:1"] }, tls: false, admin: {} },
    profiles: { "sclerotia-hyphae": { reliability: "high" } },
  };
  assert.deepEqual(mergeConfig(file, program), {
    node: { id: "a", rack: "r2", metadata: { from: "program" } },
    plugins: { static: { seeds: ["b:1"] }, tls: false, quic: false, admin: {} },
    profiles: {
      "sclerotia-hyphae": { reliability: "high" },
      "hyphae-hyphae": { compression: "low" },
    },
  });
});

Deno.test("what the program leaves undefined is what the file says", () => {
  const unset = undefined as unknown as string;
  const merged = mergeConfig(
    { node: { id: "a" }, plugins: { tls: { bindAddress: "a:1" } } },
    { node: { id: unset }, plugins: { tls: unset as unknown as boolean } },
  );
  assert.deepEqual(merged.node, { id: "a" });
  assert.deepEqual(merged.plugins, { tls: { bindAddress: "a:1" } });
});

Deno.test("merging changes neither of the two", () => {
  const under: MycnetConfig = Object.freeze({ node: Object.freeze({ id: "a" }) });
  const over: MycnetConfig = Object.freeze({ node: Object.freeze({ rack: "r" }) });
  assert.deepEqual(mergeConfig(under, over).node, { id: "a", rack: "r" });
  assert.deepEqual(under, { node: { id: "a" } });
});

Deno.test("a key that claims to be mycnet but has another shape is refused with the field", () => {
  const cases: [unknown, RegExp][] = [
    [[], /^here: must be an object$/],
    [null, /^here: must be an object$/],
    ["text", /^here: must be an object$/],
    [{ plugin: {} }, /^here: unknown key "plugin", did you mean "plugins"\?$/],
    [{ node: [] }, /^here\.node: must be an object$/],
    [{ plugins: "tls" }, /^here\.plugins: must be an object$/],
    [{ profiles: null }, /^here\.profiles: must be an object$/],
  ];
  for (const [value, message] of cases) {
    assert.throws(() => checkShape(value, "here"), { code: "config_invalid", message });
  }
  const whole = { node: {}, plugins: {}, profiles: {} };
  assert.equal(checkShape(whole, "here"), whole);
});
