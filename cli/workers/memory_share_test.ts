import assert from "node:assert/strict";
import { totalmem } from "node:os";
import { memoryEnvironment } from "../memory_flags.ts";
import { memoryShare } from "./memory_share.ts";

const mebibyte = 1024 * 1024;
const unset = () => undefined;

Deno.test("processes share the lower of the configured and the available memory", () => {
  assert.equal(memoryShare(4, "1Gi", 2048 * mebibyte, unset).limit, "256Mi");
  assert.equal(memoryShare(2, "1Gi", 800 * mebibyte, unset).limit, "400Mi");
  assert.deepEqual(memoryShare(1, undefined, totalmem(), unset).environment, {});
});

Deno.test("a share's flags replace those of the launcher, but not the user's", () => {
  const flagsWith = (env) => memoryShare(2, undefined, 800 * mebibyte, (it) => env[it]).environment;
  assert.deepEqual(flagsWith(memoryEnvironment(800 * mebibyte)), memoryEnvironment(400 * mebibyte));
  assert.equal(flagsWith({ DENO_V8_FLAGS: "--trace-gc" }).DENO_V8_FLAGS, undefined);
});

Deno.test("a limit that is too small for all processes, or no size, is refused", () => {
  assert.throws(() => memoryShare(9, "1Gi", Infinity, unset), /9 processes would get 113 MiB/);
  assert.throws(() => memoryShare(2, "1GB", Infinity, unset), /"1GB" is no size/);
});
