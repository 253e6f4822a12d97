import assert from "node:assert/strict";
import { z } from "zod";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { FakeGroup } from "../../../../tests/doubles/coordination.ts";
import { takeLock } from "../../../shared/coordination/locks.ts";
import { TableStore } from "./table_store.ts";

const schema = z.object({ limit: z.number().int(), note: z.string().default("") });

function cluster() {
  let count = 0;
  const host = Object.assign(fakeHost(), { id: () => `${count++}` });
  const group = new FakeGroup(host);
  const open = (owner: string) => {
    const engine = group.node(owner);
    const store = new TableStore(host, () => engine, "settings", schema);
    return { engine, store, setup: { host, engine, owner } };
  };
  return { host, group, a: open("a"), b: open("b") };
}

Deno.test("what one node writes another reads, by the schema", async () => {
  const { a, b } = cluster();
  const revision = await a.store.set("api", { limit: 10 });
  assert.deepEqual(await b.store.get("api"), { limit: 10, note: "" });
  assert.deepEqual(await b.store.record("api"), {
    key: "api",
    value: { limit: 10, note: "" },
    revision,
  });
  assert.equal(await b.store.get("web"), undefined);
  await b.store.delete("api");
  assert.deepEqual(await a.store.list(), []);
});

Deno.test("what the schema refuses is not written, and the message names the field", async () => {
  const { a } = cluster();
  const wrong = { limit: "ten" } as unknown as { limit: number };
  await assert.rejects(a.store.set("api", wrong), {
    code: "invalid_argument",
    message: /"api" of "settings" was not written: .*limit/,
  });
  assert.deepEqual(await a.store.list(), []);
});

Deno.test("several values are written together or not at all", async () => {
  const { a, b } = cluster();
  await a.store.write({ api: { limit: 1 }, web: { limit: 2 } });
  const api = await b.store.record("api");
  await a.store.set("api", { limit: 5 });
  const late = b.store.write({ api: { limit: 2 }, web: undefined }, {
    expect: { api: api!.revision },
  });
  await assert.rejects(late, { code: "conflict", message: /"api" of "settings"/ });
  assert.deepEqual((await a.store.list()).map(({ key, value }) => [key, value.limit]), [
    ["api", 5],
    ["web", 2],
  ]);
});

Deno.test("an update sees what others did meanwhile, and loses none of it", async () => {
  const { a, b } = cluster();
  const count = (store: typeof a.store) =>
    store.update("visits", (present) => ({ limit: (present?.limit ?? 0) + 1 }));
  await Promise.all([a, b, a, b, a].map(({ store }) => count(store)));
  assert.equal((await a.store.get("visits"))?.limit, 5);
});

Deno.test("what is written under a lock is written while it is held, and then no more", async () => {
  const { a } = cluster();
  const lock = await takeLock(a.setup, "invoice");
  await a.store.set("api", { limit: 1 }, { under: lock });
  await lock.release();
  const late = a.store.set("api", { limit: 2 }, { under: lock });
  await assert.rejects(late, { code: "lease_lost", message: /"invoice" is no longer held/ });
  assert.equal((await a.store.get("api"))?.limit, 1);
});

Deno.test("whoever watches a key sees it as it is, and then each change of it", async () => {
  const { a, b } = cluster();
  await a.store.set("api", { limit: 1 });
  const seen: (number | undefined)[] = [];
  for await (const { value } of b.store.watch("api")) {
    seen.push(value?.limit);
    if (seen.length === 1) {
      await a.store.set("web", { limit: 7 });
      await a.store.set("api", { limit: 2 });
    }
    if (seen.length === 2) await a.store.delete("api");
    if (seen.length === 3) break;
  }
  assert.deepEqual(seen, [1, 2, undefined]);
});

Deno.test("whoever watches a key that there is not is told so first", async () => {
  const { a, b } = cluster();
  const seen: (number | undefined)[] = [];
  for await (const { value } of b.store.watch("api")) {
    seen.push(value?.limit);
    if (seen.length === 2) break;
    await a.store.set("web", { limit: 7 });
    await a.store.set("api", { limit: 2 });
  }
  assert.deepEqual(seen, [undefined, 2]);
});

Deno.test("whoever watches a store sees what was written together as one", async () => {
  const { a, b } = cluster();
  const seen: string[][] = [];
  for await (const records of b.store.watchAll()) {
    seen.push(records.map(({ key }) => key));
    if (seen.length === 1) await a.store.write({ api: { limit: 1 }, web: { limit: 2 } });
    if (seen.length === 2) await a.store.write({ api: undefined });
    if (seen.length === 3) break;
  }
  assert.deepEqual(seen, [[], ["api", "web"], ["api"]]);
});

Deno.test("whoever watches one key is not troubled by what is wrong with another", async () => {
  const { a, b } = cluster();
  await a.engine.commit({
    then: [{ table: "store/settings", key: "x", value: new Uint8Array(1) }],
  });
  await a.store.set("api", { limit: 1 });
  const watch = b.store.watch("api");
  assert.equal((await watch.next()).value?.value?.limit, 1);
  await watch.return();
});
