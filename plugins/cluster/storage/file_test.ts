import assert from "node:assert/strict";
import { join } from "node:path";
import type { HealthSource } from "../../../core/contracts/telemetry.ts";
import type { Store } from "../../../core/contracts/store.ts";
import { codeOf } from "../../../core/kernel/errors.ts";
import { storeBehaviours } from "../../../tests/conformance/store.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import plugin from "./file.ts";

const bytes = (text: string) => new TextEncoder().encode(text);
const text = (value: Uint8Array | undefined) => value && new TextDecoder().decode(value);

async function withFolder(body: (dir: string) => Promise<void>): Promise<void> {
  const dir = await Deno.makeTempDir({ prefix: "mycnet-store-" });
  try {
    await body(dir);
  } finally {
    await Deno.remove(dir, { recursive: true });
  }
}

const start = (stateDir: string) =>
  startPlugin<Store>(plugin, { needs: { settings: testSettings({ stateDir }) } });

for (const [behaviour, check] of storeBehaviours) {
  Deno.test(`the store file ${behaviour}`, () =>
    withFolder(async (dir) => {
      await using started = await start(dir);
      await check(started.value);
    }));
}

Deno.test("files survive the plugin, and are private", () =>
  withFolder(async (dir) => {
    {
      await using started = await start(dir);
      await started.value.write("vote", bytes("term 2"));
      const file = await started.value.reserve("log", 1000);
      await file.write(900, bytes("world"));
    }
    await using again = await start(dir);
    const store = again.value;
    assert.deepEqual(await store.list(), ["log", "vote"]);
    assert.equal(text(await store.read("vote")), "term 2");
    assert.equal(text(await store.read("log", { offset: 900, length: 5 })), "world");
    for (const name of await store.list()) {
      const { mode } = await Deno.stat(join(dir, "nodes", "node-1", "store", name));
      assert.equal(mode! & 0o777, 0o600);
    }
  }));

Deno.test("a stopped store refuses everything, what it has open included", () =>
  withFolder(async (dir) => {
    const started = await start(dir);
    const store = started.value;
    const file = await store.reserve("log", 1);
    await started[Symbol.asyncDispose]();
    const closed = (error: unknown) => codeOf(error) === "closed";
    await assert.rejects(store.list(), closed);
    await assert.rejects(store.write("a", bytes("b")), closed);
    await assert.rejects(file.write(0, bytes("b")), closed);
  }));

Deno.test("what an interrupted replacement left is removed at the start", () =>
  withFolder(async (dir) => {
    const folder = join(dir, "nodes", "node-1", "store");
    await Deno.mkdir(folder, { recursive: true });
    await Deno.writeTextFile(join(folder, "vote"), "old");
    await Deno.writeTextFile(join(folder, "vote.tmp~"), "ne");
    await using started = await start(dir);
    assert.equal(text(await started.value.read("vote")), "old");
    const names = [...Deno.readDirSync(folder)].map((it) => it.name).sort();
    assert.deepEqual(names, [".lock", "vote"]);
  }));

Deno.test("a folder that another holds is refused", () =>
  withFolder(async (dir) => {
    await using _first = await start(dir);
    await assert.rejects(start(dir), (error) => codeOf(error) === "already_exists");
  }));

Deno.test("operations that wait for the disk are bounded", () =>
  withFolder(async (dir) => {
    await using started = await start(dir);
    const outcomes = await Promise.allSettled(
      Array.from({ length: 4100 }, () => started.value.read("none")),
    );
    const refused = outcomes.filter((it) => it.status === "rejected");
    assert.equal(refused.length, 4);
    assert.ok(refused.every((it) => codeOf(it.reason) === "overloaded"));
    assert.equal(await started.value.read("none"), undefined);
  }));

Deno.test("a folder that cannot be written keeps nobody from reading, and is tried again with each write", () =>
  withFolder(async (dir) => {
    const place = join(dir, "nodes", "node-1", "store");
    const inTheWay = join(place, ".lock");
    await Deno.mkdir(inTheWay, { recursive: true });
    await Deno.writeTextFile(join(place, "vote"), "1");
    await using started = await start(dir);
    const store = started.value;
    const [health] = started.contributions.get("health.sources") as readonly HealthSource[];
    assert.equal(health().status, "degraded");
    assert.equal(text(await store.read("vote")), "1");
    await assert.rejects(store.write("vote", bytes("2")), (error: Error) => {
      assert.equal(codeOf(error), "unavailable");
      return error.message.includes(place);
    });
    await Deno.remove(inTheWay);
    await store.write("vote", bytes("2"));
    assert.equal(text(await store.read("vote")), "2");
    assert.equal(health().status, "healthy");
  }));

Deno.test({
  name: "a disk without room refuses to reserve any, and health says so until there is some",
  ignore: Deno.build.os !== "linux", // Where else is a device that is always full?
  fn: () =>
    withFolder(async (dir) => {
      await using started = await start(dir);
      const store = started.value;
      await store.write("vote", bytes("1"));
      const path = join(dir, "nodes", "node-1", "store", "log");
      await Deno.symlink("/dev/full", path);
      await assert.rejects(store.reserve("log", 1000), (error: Error) => {
        assert.equal(codeOf(error), "unavailable");
        return error.message.includes("No space left");
      });
      const [health] = started.contributions.get("health.sources") as readonly HealthSource[];
      assert.equal(health().status, "degraded");
      await Deno.remove(path);
      await using file = await store.reserve("log", 1000);
      assert.equal(file.size, 1000);
      assert.equal(health().status, "healthy");
    }),
});

Deno.test({
  name: "a reserved file takes nothing more once the disk has failed it",
  ignore: Deno.build.os !== "linux",
  fn: () =>
    withFolder(async (dir) => {
      await using started = await start(dir);
      const path = join(dir, "nodes", "node-1", "store", "log");
      await Deno.symlink("/dev/full", path);
      await using file = await started.value.reserve("log", 0);
      const failure = (error: unknown) => codeOf(error) === "unavailable";
      await assert.rejects(file.write(0, new Uint8Array(0)), failure); // Nothing to write, but no such thing as its fdatasync.
      await assert.rejects(file.write(0, new Uint8Array(0)), failure);
    }),
});

Deno.test("each listing shows the changes that were started before it", () =>
  withFolder(async (dir) => {
    await using started = await start(dir);
    const store = started.value;
    const before = [store.list(), store.list()];
    const written = store.write("a", bytes("1"));
    const after = [store.list(), store.list()];
    await written;
    assert.deepEqual(await Promise.all([...before, ...after]), [[], [], ["a"], ["a"]]);
  }));
