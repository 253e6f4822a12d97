/** One copy of a shard through writes, flushes, restarts and snapshots. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { setImmediate } from "node:timers/promises";
import { encode } from "@mycnet/protocols/codec";
import { encodeChange, type Row } from "@mycnet/protocols/sessions";
import type { Databases, Sealer } from "../../../../../core/contracts/store.ts";
import { Random } from "../../../../../simulator/random.ts";
import { tempFolder } from "../../../../../tests/harness/processes.ts";
import { sessionsIn, storedRows } from "../../../../../tests/harness/session_rows.ts";
import { testSettings } from "../../../../../tests/harness/settings.ts";
import { startPlugin } from "../../../../../tests/harness/start_plugin.ts";
import databasesPlugin from "../../../../cluster/storage/databases.ts";
import {
  defaultBudgetBytes,
  openInMemory,
  openOnDisk,
  ShardDatabase,
} from "../database/database.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";
import { KeyRewrite } from "../files/encryption.ts";
import { RowBudget } from "../memory/row_budget.ts";
import { encodeBulk } from "../replication/bulk_entry.ts";
import { inKeyOrder } from "../../rows/row_order.ts";
import { ShardCopy } from "./shard_copy.ts";

const timers = new Set<() => void>();
const host = {
  now: () => 0,
  after: (_ms, run) => (timers.add(run), { [Symbol.dispose]: () => timers.delete(run) }),
};

async function open(database: ShardDatabase, shard = 0, budget = 2000): Promise<ShardCopy> {
  const stored = new DecryptedRows(database, "type", shard);
  return new ShardCopy(stored, await stored.open(), host, new RowBudget(budget, budget));
}

function put(copy: ShardCopy, key: string, value: Uint8Array | undefined, due = 0): void {
  const sequence = copy.applied + 1;
  const receipt = { client: "c", sequence, acknowledged: sequence, expires: 9, result: encode(1) };
  copy.apply({ time: 0, rows: [{ key, value, due }], receipt }, sequence);
}

function assertHolds(copy: ShardCopy, history: readonly Row[]): void {
  const rows = new Map(history.map((it) => [it.key, it]));
  for (let key = 0; key < 60; key++) {
    assert.deepEqual(copy.get(`${key}`), rows.get(`${key}`)?.value);
  }
  const dues = [...rows.values()].filter((it) => it.due > 0);
  const { keys, next } = copy.due(50, 100, new Set());
  assert.deepEqual(keys.toSorted(), dues.filter((it) => it.due <= 50).map((it) => it.key).sort());
  assert.equal(next, Math.min(...dues.map((it) => it.due).filter((it) => it > 50)));
  if (history.length > 0) assert.deepEqual(copy.receipts.find("c", history.length), encode(1));
}

Deno.test("a copy matches its log through flushes, disk failures, restarts and snapshots", async () => {
  for (let seed = 1; seed <= 8; seed++) {
    const random = new Random(seed);
    await using database = openInMemory();
    let copy = await open(database);
    const history: Row[] = [];
    const write = (): void => {
      const value = random.chance(0.2) ? undefined : encode(history.length);
      history.push({ key: `${random.below(60)}`, value, due: value ? random.below(100) : 0 });
      put(copy, history.at(-1)!.key, value, history.at(-1)!.due);
    };
    const replay = (target: ShardCopy): void => {
      for (const { key, value, due } of history.slice(target.applied)) put(target, key, value, due);
    };
    for (let step = 0; step < 200; step++) {
      write();
      const action = random.below(25);
      if (action === 0) {
        database.file.database.exec("PRAGMA query_only=1");
        await assert.rejects(copy.checkpoint(copy.applied), { code: "unavailable" });
        database.file.database.exec("PRAGMA query_only=0");
      } else if (action === 1) {
        await setImmediate(); // Lets a flush in progress end.
        const restarted = await open(database);
        assertHolds(restarted, history.slice(0, restarted.applied));
      } else if (action === 2) {
        const target = await open(database, 1);
        await target.clear();
        const end = copy.applied + 5;
        let sequence = copy.applied;
        for await (const chunk of copy.snapshot(() => sequence = copy.applied)) {
          await target.load(chunk);
          if (history.length < end) write();
          await copy.checkpoint(0);
        }
        assertHolds(await open(database, 1), []);
        await target.checkpoint(sequence);
        replay(target);
        await target.checkpoint(0);
        assertHolds(await open(database, 1), history);
      } else if (action === 3) {
        await copy.checkpoint(copy.applied);
        copy = await open(database);
      } else if (action < 12) await Promise.resolve();
      assertHolds(copy, history);
    }
    await copy.checkpoint(0);
  }
});

for (const layout of ["tree", "encrypted tree"]) {
  Deno.test(`bulk entries in a ${layout} act like the same rows in other entries`, async () => {
    const flip = (_what, bytes) => bytes.map((it) => ~it);
    const sealer = layout === "encrypted tree" ? { keyId: "1", seal: flip, open: flip } : undefined;
    for (let seed = 1; seed <= 8; seed++) {
      const random = new Random(seed);
      using file = new DatabaseSync(":memory:");
      const database = new ShardDatabase(sessionsIn(file).file, sealer);
      let copy = await open(database, 0, 4000);
      const model = new Map();
      const newRow = () => {
        const key = random.pick(['"', '"\uffff', '"😀', "e"]) + random.below(20);
        return { key, value: encode(random.below(1e6)), due: random.below(2) * 70 };
      };
      for (let step = 0; step < 150; step++) {
        const isBulk = random.chance(0.7);
        const rows = Array.from({ length: isBulk ? 1 + random.below(9) : 1 }, newRow);
        if (!isBulk && random.chance(0.5)) rows[0] = { ...rows[0], value: undefined, due: 0 };
        copy.defer(isBulk ? encodeBulk(rows) : encodeChange({ time: 0, rows }), copy.applied + 1);
        for (const row of rows) model.set(row.key, row);
        const action = random.below(12);
        if (action === 0) {
          file.exec("PRAGMA query_only=1");
          await assert.rejects(copy.checkpoint(0), { code: "unavailable" });
          file.exec("PRAGMA query_only=0");
        } else if (action === 1) {
          await copy.checkpoint(0);
          copy = await open(database, 0, 4000);
          const live = inKeyOrder([...model.values()].filter((it) => it.value));
          assert.deepEqual([...copy.scan({ after: "", before: "~" })], live);
        } else if (action < 6) await Promise.resolve();
        copy.catchUp();
        const { key } = newRow();
        assert.deepEqual(copy.get(key), model.get(key)?.value);
      }
      await copy.checkpoint(0);
    }
  });
}

/** Applies bulk entries of small sessions until they take this many bytes. */
function restoreInto(copy: ShardCopy, bytes: number): void {
  for (let size = 0; size < bytes;) {
    const sequence = copy.applied + 1;
    const rowAt = (at) => ({ key: `"${sequence}.${at}"`, value: encode(at), due: 0 });
    const entry = encodeBulk(Array.from({ length: 1000 }, (_, at) => rowAt(at)));
    copy.defer(entry, sequence);
    size += entry.length;
  }
}

Deno.test("a restore that must be encrypted is flushed once its rows fill the budget", async () => {
  let sealed = 0;
  const sealer = { keyId: "1", seal: (_what, it) => (sealed++, it), open: (_what, it) => it };
  using file = new DatabaseSync(":memory:");
  const database = new ShardDatabase(sessionsIn(file).file, sealer);
  const copy = await open(database, 0, 1_000_000);
  while (sealed === 0) {
    restoreInto(copy, 1);
    await copy.flushed;
  }
  assert.ok(sealed < 12_000, `one flush has decoded ${sealed} rows`);
});

for (const event of ["a failed flush", "a count of its sessions"]) {
  Deno.test(`a restore within the budget goes on after ${event}`, async () => {
    using file = new DatabaseSync(":memory:");
    const database = new ShardDatabase(sessionsIn(file).file, undefined);
    const copy = await open(database, 0, defaultBudgetBytes);
    restoreInto(copy, 0.6 * defaultBudgetBytes);
    if (event === "a failed flush") {
      file.exec("PRAGMA query_only=1");
      await assert.rejects(copy.checkpoint(0), { code: "unavailable" });
    } else copy.countRecords();
    restoreInto(copy, 1);
    assert.equal(copy.isBacklogged, false);
    await copy.flushed;
  });
}

Deno.test("a snapshot of many pages has the state as of its end", async () => {
  for (let seed = 1; seed <= 3; seed++) {
    const random = new Random(seed);
    await using database = openInMemory();
    const source = await open(database, 0, 4e6);
    const target = await open(database, 1, 4e6);
    const keys = Array.from({ length: 300 }, (_, at) => `${at}`);
    const write = (key: string) => {
      const value = new Uint8Array(60_000);
      value.set(encode(source.applied));
      put(source, key, random.chance(0.1) ? undefined : value);
    };
    keys.forEach(write);
    await source.checkpoint(0);
    let expected;
    const advance = () => expected = keys.map((it) => source.peek(it)?.slice(0, 4));
    for await (const chunk of source.snapshot(advance)) {
      await target.load(chunk);
      for (let left = random.below(20); left > 0; left--) write(random.pick(keys));
    }
    assert.deepEqual(keys.map((it) => target.peek(it)?.slice(0, 4)), expected);
    await source.checkpoint(0);
  }
});

Deno.test("a snapshot ends although callers would change rows faster than it is sent", async () => {
  const random = new Random(1);
  await using database = openInMemory();
  const source = await open(database, 0, 4e6);
  const keys = Array.from({ length: 500 }, (_, at) => `${at}`);
  const value = new Uint8Array(60_000);
  for (const key of keys) put(source, key, value);
  await source.checkpoint(0);
  let sentBytes = 0;
  let stalls = 0;
  for await (const chunk of source.snapshot(() => {})) {
    sentBytes += chunk.length;
    if (source.untilRoom() === undefined) {
      for (let caller = 0; caller < 30; caller++) put(source, random.pick(keys), value);
    } else if (timers.size > 0 && stalls === 0) {
      stalls++;
      assert.equal(source.untilRoom("99"), undefined, "a row that has not been sent is free");
      for (let wait = 0; wait < 4; wait++) {
        const waiting = source.untilRoom();
        assert.ok(waiting);
        timers.forEach((run) => run());
        await waiting;
      }
      assert.equal(source.untilRoom(), undefined, "a stalled transfer holds no change back");
    }
  }
  assert.equal(stalls, 1);
  assert.ok(sentBytes < 2.7 * keys.length * value.length);
  assert.equal(timers.size, 0);
  await source.checkpoint(0);
});

Deno.test("a background read never hides a later write", async () => {
  await using database = openInMemory();
  const copy = await open(database);
  put(copy, "a", encode("first"));
  await copy.checkpoint(0);
  const slowRead = Promise.withResolvers<void>();
  database.file.read = async (sql, values) => {
    const rows = database.all(sql, ...values);
    await slowRead.promise;
    return rows;
  };
  const reading = copy.prefetch("a");
  assert.equal(copy.prefetch("a"), reading);
  await setImmediate();
  put(copy, "a", encode("second"));
  await copy.checkpoint(0);
  slowRead.resolve();
  await reading;
  assert.deepEqual(copy.get("a"), encode("second"));
});

Deno.test("idle sessions leave memory, and an unwritable copy does not grow for ever", async () => {
  await using database = openInMemory();
  const copy = await open(database, 0, 20_000);
  for (let key = 0; key < 2000; key++) {
    put(copy, `"${key}"`, encode(key));
    copy.get(`"${key >> 1}"`);
    await Promise.resolve();
  }
  assert(copy.countRecords() < 300);
  await copy.checkpoint(0);
  database.file.database.exec("PRAGMA query_only=1");
  const large = new Uint8Array(1 << 20);
  for (let key = 0; key < 17; key++) put(copy, `${key}`, large);
  await assert.rejects(copy.checkpoint(0));
  assert(copy.isBacklogged);
  assert.throws(() => {
    for (let key = 0; key < 70; key++) put(copy, `${key}`, large);
  }, /unwritten/);
});

Deno.test("changes wait for a slow database, and are not refused", async () => {
  await using database = openInMemory();
  const copy = await open(database, 0, 20_000);
  const slow = Promise.withResolvers<void>();
  const { write } = database.file;
  database.file.write = (batches) => slow.promise.then(() => write(batches));
  const large = new Uint8Array(1 << 20);
  let key = 0;
  while (await Promise.resolve(copy.untilRoom() === undefined)) put(copy, `${key++}`, large);
  assert.ok(key < 20);
  assert.ok(!copy.isBacklogged);
  const room = copy.untilRoom();
  slow.resolve();
  await room;
  assert.equal(copy.untilRoom(), undefined);
  await copy.checkpoint(0);
});

Deno.test("copies share one budget, and a busy one uses what idle ones leave", async () => {
  await using database = openInMemory();
  const budget = new RowBudget(100_000, 10_000);
  const copies = Array.from({ length: 20 }, (_, at) => {
    const stored = new DecryptedRows(database, `type-${at % 4}`, at);
    return new ShardCopy(stored, undefined, { now: () => 0 }, budget);
  });
  for (let key = 0; key < 300; key++) put(copies[0], `"${key}"`, encode(key));
  await setImmediate();
  assert.equal(copies[0].countRecords(), 300);
  for (let key = 0; key < 300; key++) {
    for (const copy of copies.slice(1, 10)) put(copy, `"${key}"`, encode(key));
    const entry = encodeChange({
      time: 0,
      rows: [{ key: `"${key}"`, value: encode(key), due: 0 }],
    });
    for (const copy of copies.slice(10)) copy.defer(entry, key + 1);
    await setImmediate();
  }
  for (const copy of copies) copy.catchUp();
  await setImmediate();
  for (const copy of copies) {
    for (let key = 0; key < 300; key++) assert.deepEqual(copy.get(`"${key}"`), encode(key));
  }
  await setImmediate();
  assert(copies.reduce((sum, it) => sum + it.countRecords(), 0) < 1000);
});

Deno.test("a disposed copy no longer counts against the budget", async () => {
  await using database = openInMemory();
  const budget = new RowBudget(100_000);
  for (const shard of [0, 1]) {
    const stored = new DecryptedRows(database, "type", shard);
    using copy = new ShardCopy(stored, undefined, { now: () => 0 }, budget);
    for (let key = 0; key < 300; key++) put(copy, `"${key}"`, encode(key));
    await setImmediate();
    assert.equal(copy.countRecords(), 300);
    assert.equal(await new DecryptedRows(database, "type", 0).open(), undefined);
  }
});

Deno.test("the worker's writes survive a restart, and a failed one changes nothing", async () => {
  await using folder = await tempFolder();
  await using started = await startPlugin<Databases>(databasesPlugin, {
    config: { folder: folder.path },
    needs: { settings: testSettings() },
  });
  {
    await using database = openOnDisk(started.value);
    const copy = await open(database);
    put(copy, "a", encode("first"));
    await copy.checkpoint(1);
    database.file.database.exec(
      "CREATE TRIGGER fault BEFORE INSERT ON shards BEGIN SELECT RAISE(FAIL, 'disk is full'); END",
    );
    put(copy, "a", encode("second"));
    await assert.rejects(copy.checkpoint(2), /sessions.db cannot be written: disk is full/);
    assert.deepEqual((await open(database)).get("a"), encode("first"));
    await assert.rejects(copy.checkpoint(2));
    copy.apply({ time: 0, rows: [{ key: "b", value: encode(0), due: 0 }] }, 3);
    await database.file.write([{ sql: "SELECT ?", width: 1, values: [1] }]);
    database.file.database.exec("DROP TRIGGER fault");
    await copy.checkpoint(3);
  }
  {
    await using database = openOnDisk(started.value);
    const copy = await open(database);
    assert.deepEqual([copy.applied, copy.get("a"), copy.get("b")], [
      3,
      encode("second"),
      encode(0),
    ]);
    database.file.database.exec("PRAGMA user_version = 3");
  }
  assert.throws(() => openOnDisk(started.value), { code: "format_too_new" });
  assert.throws(() => Deno.statSync(join(folder.path, "sessions.db-wal")));
});

Deno.test("values are encrypted, and encrypted again when the state key changes", async () => {
  const sealerOf = (id: number, known: readonly number[]): Sealer => ({
    keyId: `${id}`,
    seal: (_what, plain) => Uint8Array.of(id, ...plain.map((it) => it ^ id)),
    open(_what, sealed) {
      assert(known.includes(sealed[0]!));
      return sealed.subarray(1).map((it) => it ^ sealed[0]!);
    },
  });
  await using plain = openInMemory();
  const copy = await open(plain);
  put(copy, "a", encode("secret"));
  await copy.checkpoint(1);
  for (const sealer of [sealerOf(1, [1]), sealerOf(2, [1, 2]), sealerOf(2, [2])]) {
    const database = new ShardDatabase(plain.file, sealer);
    await new DecryptedRows(database, "type", 0).rewrite(() => {});
    const reopened = await open(database);
    assert.deepEqual(reopened.get("a"), encode("secret"));
    const [{ value }] = await storedRows(plain.file.database);
    assert.deepEqual(value, sealer.seal("", encode("secret")));
  }
  await assert.rejects(open(new ShardDatabase(plain.file)), { code: "state_key_missing" });
});

Deno.test("a state key leaves no plaintext in a tree or in free pages", async () => {
  await using folder = await tempFolder();
  const path = join(folder.path, "sessions.db");
  const openWith = (sealer?: Sealer) => {
    const database = new DatabaseSync(path);
    database.exec("PRAGMA journal_mode=WAL; PRAGMA secure_delete=OFF");
    const opened = { database, path, [Symbol.dispose]: () => database.close() };
    return openOnDisk({ open: () => opened, sealer } as never);
  };
  {
    await using database = openWith();
    const copy = await open(database, 0, Infinity);
    for (const deletes of [false, true]) {
      for (let key = deletes ? 1 : 0; key < (deletes ? 50 : 500); key++) {
        put(copy, `${key}`, deletes ? undefined : encode("secret".repeat(50)));
      }
      await copy.checkpoint(0);
    }
  }
  const flip = (_what: string, bytes: Uint8Array) => bytes.map((it) => ~it);
  await using database = openWith({ keyId: "1", seal: flip, open: flip } as never);
  await new KeyRewrite(database, { warn: (message) => assert.fail(message) }).ended;
  for (const file of [path, `${path}-wal`]) {
    assert.ok(!new TextDecoder().decode(await Deno.readFile(file)).includes("secret"), file);
  }
  assert.deepEqual((await open(database)).get("0"), encode("secret".repeat(50)));
});

Deno.test("a row that is in use stays in memory through a flush and a full cache", async () => {
  await using database = openInMemory();
  const copy = await open(database, 0, 64_000);
  const keys = Array.from({ length: 400 }, (_, at) => `${at}`);
  for (const key of keys) {
    put(copy, key, new Uint8Array(200));
    await copy.flushed;
  }
  put(copy, "used", encode(1));
  await copy.prefetch("used");
  await copy.checkpoint(0);
  assert.equal(copy.prefetch("used"), undefined);
  for (const key of keys) {
    await copy.prefetch(key);
    assert.equal(copy.prefetch("used"), undefined);
  }
  assert.ok(copy.prefetch(keys[0]), "the cache was never full");

  // A write during the flush is newer than the flushed row.
  put(copy, "used", encode(2));
  const flushing = copy.checkpoint(0);
  await Promise.resolve();
  put(copy, "used", encode(3));
  await flushing;
  await copy.checkpoint(0);
  assert.deepEqual(copy.get("used"), encode(3));
});

Deno.test("a background read outlasts a flush of other rows", async () => {
  await using database = openInMemory();
  const copy = await open(database, 0, 64_000);
  put(copy, "a", encode("stored"));
  await copy.checkpoint(0);
  const reading = copy.prefetch("a");
  put(copy, "b", encode(1));
  await copy.checkpoint(0);
  await reading;
  assert.equal(copy.prefetch("a"), undefined);
});

Deno.test("a flush caches its rows only if calls use the shard", async () => {
  await using database = openInMemory();
  const copy = await open(database, 0, 64_000);
  put(copy, '"a"', encode(1));
  await copy.checkpoint(0);
  assert.equal(copy.countRecords(), 0);
  await copy.prefetch('"a"');
  put(copy, '"a"', encode(2));
  put(copy, '"b"', encode(2));
  assert.equal(copy.countRecords(), 2);
  await copy.checkpoint(0);
  assert.equal(copy.countRecords(), 2);
  put(copy, '"a"', encode(3));
  put(copy, '"b"', undefined);
  assert.equal(copy.countRecords(), 1);
  await copy.checkpoint(0);
  assert.equal(copy.countRecords(), 0);
  assert.deepEqual([copy.get('"a"'), copy.get('"b"')], [encode(3), undefined]);
});
