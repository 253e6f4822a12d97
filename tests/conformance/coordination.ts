/**
 * What every engine of coordination must do, as one suite: what locks, elections, jobs and stores rest
 * on. An engine's own test says how it is run:
 *
 *     coordinationConformance({ name: "raft", start: ... });
 */
import assert from "node:assert/strict";
import type { Coordination, TableChanges, TableQuery } from "../../core/contracts/coordination.ts";
import { takeLock } from "../../plugins/shared/coordination/locks.ts";
import { createHost } from "../../core/kernel/real_host.ts";

const bytes = (text: string) => new TextEncoder().encode(text);
const put = (key: string, text = "", bound = false) => (
  { table: "a/b %", key, value: bytes(text), bound }
);
const table = "a/b %";

/** Two nodes of a cluster with an engine each. */
export interface EnginePair extends AsyncDisposable {
  readonly a: Coordination;
  readonly b: Coordination;
  /** Stops the first node in good order. */
  stopA(): PromiseLike<void>;
}

/** An engine under test. */
export interface CoordinationCase {
  readonly name: string;
  /** Why it cannot be run here; undefined if it can. */
  readonly missing?: string | undefined;
  readonly start: () => Promise<EnginePair>;
}

/** Registers the suite. */
export function coordinationConformance({ name, missing, start }: CoordinationCase): void {
  const required = Deno.env.get("MYCNET_REQUIRE_SERVERS") === "1";
  if (missing !== undefined) console.warn(`The tests of ${name} are left out: ${missing}`);
  const test = (sentence: string, run: (pair: EnginePair) => Promise<void>) =>
    Deno.test({
      name: `${name}: ${sentence}`,
      ignore: missing !== undefined && !required,
      // Engines hold connections that end a moment after they do.
      sanitizeOps: false,
      sanitizeResources: false,
      async fn() {
        assert.equal(missing, undefined);
        await using pair = await start();
        await run(pair);
      },
    });

  test("tables are read together, as of the moment that is reported", async ({ a, b }) => {
    const large = "x".repeat(100_000);
    for (let at = 0; at < 40; at++) await a.commit({ then: [put(`${at}`, large)] });
    await a.commit({ then: ["a/z", "b"].map((table) => ({ ...put("k"), table })) });
    let later;
    const { revision, entries } = await b.readTables(["a/"], () => {
      later = a.commit({ then: [{ table: "a/z", key: "k" }] });
    });
    assert.ok(revision < (await later).revision);
    assert.deepEqual(entries.map((it) => it.table).sort(), [...Array(40).fill(table), "a/z"]);
  });

  test("a table's changes are read from one of them up to the present", async ({ a, b }) => {
    await a.commit({ then: [put("earlier")] });
    const first = await a.commit({ then: [put("x")] });
    await a.commit({ then: [{ ...put("k"), table: "other" }] });
    const second = await a.commit({ then: [{ table, key: "x" }] });
    const changes = await b.readChanges!(table, first.revision);
    assert.deepEqual(changes?.map((it) => it.revision), [first.revision, second.revision]);
    assert.deepEqual(changes.map((it) => it.entries[0].value === undefined), [false, true]);
    assert.deepEqual(await b.readChanges!("unused", first.revision) ?? [], []);
  });

  test("a transaction is written whole, if all that it compares holds, or else the other thing", async ({ a, b }) => {
    const first = await a.commit({
      if: [{ table, revision: 0 }],
      then: [put("x", "1"), put("y/z %", "2")],
    });
    assert.equal(first.held, true);
    const late = await b.commit({ if: [{ table, revision: 0 }], then: [], else: [put("late")] });
    assert.equal(late.held, false);
    const { entries, revision } = await b.read(table);
    assert.deepEqual(entries.map((it) => it.key), ["x", "y/z %", "late"]);
    assert.deepEqual(entries.map((it) => it.revision), [
      first.revision,
      first.revision,
      late.revision,
    ]);
    assert.ok(revision >= late.revision);
    const stale = await a.commit({
      if: [{ table, key: "x", revision: first.revision + 1 }],
      then: [put("x", "3")],
    });
    assert.equal(stale.held, false);
    const { entries: [x] } = await a.read(table, { key: "x" });
    assert.deepEqual([x!.value, x!.created, x!.session], [bytes("1"), first.revision, 0]);
  });

  test("of many who write what nobody has written since they looked, one is first", async ({ a, b }) => {
    const seen = (await a.commit({ then: [put("x")] })).revision;
    const tries = [a, b, a, b, a, b].map((it, at) =>
      it.commit({ if: [{ table, key: "x", revision: seen }], then: [put("x", `${at}`)] })
    );
    const held = (await Promise.all(tries)).filter((it) => it.held);
    assert.equal(held.length, 1);
  });

  test("what is bound to a node goes with it", async ({ a, b, stopA }) => {
    const { lease } = await a.commit({ then: [put("kept"), put("bound", "", true)] });
    assert.equal(lease.held, true);
    await stopA();
    assert.deepEqual((await b.read(table)).entries.map((it) => it.key), ["kept"]);
  });

  test("whoever watches is told all there is, and then each change, whole", async ({ a, b }) => {
    await a.commit({ then: [put("x", "1")] });
    const over = new AbortController();
    const told: string[] = [];
    const tell = (news: TableChanges) => {
      const entries = news.entries.map((it) => it.value === undefined ? `-${it.key}` : it.key);
      told.push(`${news.kind} ${entries.sort().join(" ")}`);
    };
    for await (const news of b.watch(table, over.signal)) {
      tell(news);
      if (told.length === 1) {
        await a.commit({ then: [{ table: "other", key: "x", value: bytes("") }] });
        await a.commit({ then: [put("y"), { table, key: "x" }] });
      }
      if (told.length === 2) break;
    }
    assert.deepEqual(told, ["view x", "change -x y"]);
    over.abort();
  });

  test("a read selects by prefix, oldest first or in pages by key", async ({ a, b }) => {
    const keys = ["u/c", "v", "u/é %", "u/a", "u", "u/b/1", "t"];
    for (const key of keys) await a.commit({ then: [put(key)] });
    await a.commit({ then: [put("u/c", "again"), { ...put("u/x"), table: `${table}2` }] });
    const read = async (query: TableQuery) =>
      (await b.read(table, query)).entries.map((it) => it.key);
    const prefixed = keys.filter((it) => it.startsWith("u/"));
    assert.deepEqual(await read({ prefix: "u/" }), prefixed);
    assert.deepEqual(await read({ prefix: "u/", limit: 2 }), prefixed.slice(0, 2));
    assert.deepEqual(await read({ limit: 1 }), ["u/c"]);
    assert.deepEqual(await read({ prefix: "none" }), []);
    assert.deepEqual(await read({ prefix: "u/", after: "v" }), []);
    assert.deepEqual((await read({ prefix: "u/", after: "a" })).sort(), prefixed.toSorted());
    const paged: string[] = [];
    for (let page = keys; page.length > 0; paged.push(...page)) {
      page = await read({ prefix: "u/", order: "key", after: paged.at(-1), limit: 3 });
      assert.ok(page.length <= 3);
    }
    assert.deepEqual(paged.toSorted(), prefixed.toSorted());
    assert.deepEqual(paged.filter((it) => it !== "u/é %"), ["u/a", "u/b/1", "u/c"]);
  });

  test("a watch of a key or a prefix hears of nothing else", async ({ a, b }) => {
    await a.commit({ then: [put("u/1"), put("u/10"), put("v")] });
    const over = new AbortController();
    const [key, prefix] = [{ key: "u/1" }, { prefix: "u/" }].map((range) => {
      const watch = b.watch(table, over.signal, range)[Symbol.asyncIterator]();
      return async () => {
        const { kind, entries }: TableChanges = (await watch.next()).value;
        return [kind, ...entries.map((it) => it.value ? it.key : `-${it.key}`).sort()].join(" ");
      };
    });
    assert.equal(await key(), "view u/1");
    const keyChange = key();
    assert.equal(await prefix(), "view u/1 u/10");
    await a.commit({ then: [put("v")] });
    await a.commit({ then: [put("u/10"), put("w")] });
    await a.commit({ then: [{ table, key: "u/1" }, put("u/2"), put("v")] });
    assert.equal(await keyChange, "change -u/1");
    assert.deepEqual([await prefix(), await prefix()], ["change u/10", "change -u/1 u/2"]);
    over.abort();
  });

  test("what makes no sense is refused, with the place", async ({ a }) => {
    await assert.rejects(a.commit({ then: [put("x"), put("x")] }), {
      code: "invalid_argument",
      message: /then\[1\]/,
    });
  });

  test("whoever gives up is told so at once", async ({ a }) => {
    const reason = new Error("enough");
    await assert.rejects(a.read(table, { signal: AbortSignal.abort(reason) }), reason);
  });

  test("a lock that is free is taken at once, and one that is not is refused at once", async ({ a, b }) => {
    const host = createHost();
    await using lock = await takeLock({ host, engine: a, owner: "a" }, "x", { wait: 0 });
    assert.equal(lock.held, true);
    await assert.rejects(takeLock({ host, engine: b, owner: "b" }, "x", { wait: 0 }), {
      code: "lock_held",
      message: /held by "a"/,
    });
  });

  test("it says who decides", async ({ a }) => {
    const { leader, voters, spare } = await a.status();
    assert.ok(voters.includes(leader!));
    assert.ok(spare >= 0);
  });
}
