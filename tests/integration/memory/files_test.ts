// `mycnet memory save` and `load`, and their methods, with real files and a real admin endpoint.
import assert from "node:assert/strict";
import { cli, inFolder } from "../../../cli/fakes.ts";
import { admin } from "../../../core/contracts/admin.ts";
import { createTestCluster } from "../../../testing.ts";

const token = "a-token-for-the-tests-of-region-files";
const bytes = (8 << 20) + 4096;

Deno.test("a region goes to a file and back, and a backup names it", async () => {
  await using cluster = await createTestCluster(1, {
    node: () => ({
      log() {},
      plugins: { replication: {}, admin: { bindAddress: "127.0.0.1:0", token } },
    }),
  });
  const [node] = cluster.nodes;
  const run = (...args: string[]) =>
    cli([...args, "--admin", node.get(admin).address!, "--token", token]);
  const name = "café, orders";
  const region = await node.memory(name, { bytes });
  region.bytes.fill(7, 1 << 20);
  await region.commit();
  await inFolder(async (folder) => {
    const file = `${folder}/saved`;
    const other = `${folder}/other`;
    assert.match((await run("backup", other)).err, /does not have the region "café, orders"/);
    assert.match((await run("memory", "save", name, other)).err, /is not a saved region/);
    assert.match((await run("memory", "load", name, other)).err, /holds no regions/);
    assert.match((await run("memory", "load", name, file)).err, /cannot read/);
    assert.match((await run("memory", "save", name, file)).err, /^Saved .*8.39 MB/);
    assert.match((await run("memory", "load", name, file)).err, /--overwrite/);
    await Deno.copyFile(file, other);
    await Deno.writeTextFile(other, "\n", { append: true });
    assert.match((await run("memory", "load", name, other, "--overwrite")).err, /after its end/);
    await Deno.truncate(other, 3 << 20);
    assert.match((await run("memory", "load", name, other, "--overwrite")).err, /truncated/);
    assert.ok(!region.signal.aborted);
    assert.match((await run("memory", "load", name, file, "--overwrite")).err, /^Loaded/);
    assert.ok(region.signal.aborted);

    const saved = await node.saveRegion(name, file);
    const cancelled = new AbortController();
    const options = { signal: cancelled.signal, onProgress: () => cancelled.abort() };
    await assert.rejects(node.saveRegion(name, file, options), { name: "AbortError" });
    assert.deepEqual(await node.loadRegion("copy", file), saved);
    await using copy = await node.memory("copy", { bytes });
    assert.ok(copy.bytes.every((it, at) => it === region.bytes[at]));
  });
});
