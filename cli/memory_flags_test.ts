import assert from "node:assert/strict";
import { mebibyte, parseByteSize } from "../core/kit/byte_size.ts";
import { memoryEnvironment, missingMemoryEnvironment } from "./memory_flags.ts";

Deno.test("sizes are read as Kubernetes reads them", () => {
  const sizes = ["512Mi", "1.5Gi", "500M", "2k", "512", "512MB", "-1Gi", ""].map(parseByteSize);
  assert.deepEqual(sizes.slice(0, 4), [512 * mebibyte, 1536 * mebibyte, 500e6, 2000]);
  assert.deepEqual(sizes.slice(4), [undefined, undefined, undefined, undefined]);
});

Deno.test("the launcher sets flags only under a limit, and keeps the user's own", () => {
  assert.deepEqual(missingMemoryEnvironment(undefined, {}), {});
  const missing = missingMemoryEnvironment(512 * mebibyte, { DENO_V8_FLAGS: "--jitless" });
  assert.deepEqual(Object.keys(missing), ["MALLOC_ARENA_MAX", "MALLOC_MMAP_THRESHOLD_"]);
});

Deno.test("the guide and the Dockerfiles name the flags that the manifests set", async () => {
  for (
    const path of [
      "docs/operations/memory-limit.md",
      "examples/deploy/Dockerfile",
      "cli/new/template.ts",
    ]
  ) {
    const text = await Deno.readTextFile(new URL(`../${path}`, import.meta.url));
    for (const [name, value] of Object.entries(memoryEnvironment(512 * mebibyte))) {
      assert.ok(text.includes(`${name}=${value}`), `${path} lacks ${name}=${value}`);
    }
  }
});
