/** Converting a `sessions.db` of releases 3 and 4, also through crashes and full disks. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { encode } from "@mycnet/protocols/codec";
import { Random } from "../../../../../simulator/random.ts";
import { tempFolder } from "../../../../../tests/harness/processes.ts";
import { sessionsIn, storedRows } from "../../../../../tests/harness/session_rows.ts";
import { inKeyOrder } from "../../rows/row_order.ts";
import { isDamage, openInMemory, type ShardDatabase } from "../database/database.ts";
import { KeyRewrite } from "../files/encryption.ts";
import { scrub } from "../repair/scrub.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";
import { StoredRows } from "../stored/stored_rows.ts";
import { Conversion } from "./conversion.ts";
import { type PlainShard, writePlainTable } from "./fakes.ts";
import { salvageUnconverted } from "./salvage.ts";

const { signal } = new AbortController();
const checkpoint = { key: "", due: 9, sealed: 0, value: encode([]) };

function shardOf(type: string, shard: number, count: number): PlainShard {
  const rows = Array.from({ length: count }, (_, at) => ({
    key: `"${1000 + at}${["", "é", "😀"][at % 3]}"`,
    due: at % 2 === 0 ? 0 : 1000.123456789012 + at,
    sealed: 0,
    value: encode(`secret ${at}`.repeat(at % 50 === 0 ? 500 : 2)),
  }));
  return { type, shard, rows: inKeyOrder(rows), checkpoint };
}

/** The first takes several steps to copy and to delete. */
const shards = [shardOf("a", 0, 2100), shardOf("a", 1, 0), shardOf("b", 0, 10)];
const small = [0, 1, 2].map((it) => shardOf("t", it, 100));

function plainFile(contents = shards, release: 3 | 4 = 4, path = ":memory:"): DatabaseSync {
  const file = new DatabaseSync(path);
  writePlainTable(file, contents, release);
  return file;
}

/** Starts a conversion without pauses. After a failure, it waits for `retry` or `stop`. */
function convert(database: ShardDatabase, disk?: object) {
  const stopped = new AbortController();
  const lines: [string, object][] = [];
  const log = (message: string, fields: object) => lines.push([message, fields]);
  let nowMs = 0;
  let failed = Promise.withResolvers<void>();
  let retried = Promise.withResolvers<void>();
  const sleep = (ms: number, signal: AbortSignal) => {
    nowMs += 2000;
    if (signal.aborted) return Promise.reject(signal.reason);
    if (ms < 100) return Promise.resolve();
    failed.resolve();
    return retried.promise;
  };
  const host = {
    now: () => nowMs,
    random: () => 0,
    sleep,
    emit() {},
    log: { info: log, warn: log },
  };
  const dependencies = { host, databases: disk, converted() {} };
  const conversion = new Conversion(database, dependencies as never, stopped.signal);
  const settled = () => Promise.race([conversion.ended, failed.promise]);
  function retry() {
    retried.resolve();
    failed = Promise.withResolvers();
    retried = Promise.withResolvers();
    return settled();
  }
  function stop() {
    stopped.abort();
    return retry();
  }
  return { conversion, lines, settled, retry, stop };
}

/** Has all writes after the first few fail, until `isFull` is cleared. */
function fillDiskAfter(database: ShardDatabase, writes: number) {
  const disk = { isFull: true };
  const { write } = database.file;
  let left = writes;
  database.file.write = (batches) => {
    left--;
    if (left < 0 && disk.isFull) return Promise.reject(new Error("database or disk is full"));
    return write(batches);
  };
  return disk;
}

function countOf(file: DatabaseSync, table: string): number {
  return file.prepare(`SELECT count(*) AS count FROM ${table}`).get().count;
}

async function assertConverted(file: DatabaseSync, expected = shards): Promise<void> {
  assert.equal(countOf(file, "rows"), 0);
  assert.equal(countOf(file, "checksums"), expected.length);
  const rows = expected.flatMap(({ type, shard, rows }) =>
    rows.map((it) => ({ type, shard, ...it }))
  );
  assert.deepEqual(await storedRows(file), rows);
  const database = sessionsIn(file);
  for (const { type, shard } of expected) {
    assert.equal(StoredRows.of(database, type, shard).checkpoint.read().due, checkpoint.due);
  }
  await scrub(database, { sleep: () => Promise.resolve() } as never, signal);
}

for (const release of [3, 4] as const) {
  Deno.test(`a crash after any write of a conversion from release ${release} loses nothing`, async () => {
    for (let writes = 0, isDone = false; !isDone; writes++) {
      using file = plainFile(shards, release);
      const crashing = sessionsIn(file);
      fillDiskAfter(crashing, writes);
      const first = convert(crashing);
      await first.settled();
      await first.stop();
      isDone = first.conversion.isDone;
      assert.ok(!isDone || writes > 8);
      await convert(sessionsIn(file)).settled();
      await assertConverted(file);
    }
  });
}

Deno.test("a disk that is full at any write delays a conversion until it has room", async () => {
  for (let writes = 0; writes < 9; writes++) {
    using file = plainFile();
    const database = sessionsIn(file);
    const disk = fillDiskAfter(database, writes);
    const { conversion, settled, retry } = convert(database);
    await settled();
    assert.match(conversion.problem, /is not converted yet: .*disk is full/);
    assert.ok(conversion.shardsLeft > 0);
    disk.isFull = false;
    await retry();
    assert.equal(conversion.problem, undefined);
    await assertConverted(file);
  }
});

Deno.test("a disk without room for the new tables delays a conversion", async () => {
  using file = plainFile(small, 3);
  file.exec("PRAGMA max_page_count = 1");
  const { conversion, settled, retry } = convert(sessionsIn(file));
  await settled();
  assert.match(conversion.problem, /disk is full/);
  file.exec("PRAGMA max_page_count = 100000");
  await retry();
  await assertConverted(file, small);
});

Deno.test("a conversion says how much room is missing, and a drop can make it", async () => {
  using file = plainFile();
  const disk = { freeBytes: () => 1_050_000, reserveBytes: () => 1_000_000 };
  const { conversion, settled, retry } = convert(sessionsIn(file), disk);
  await settled();
  assert.match(conversion.problem, /shard 0 of "a" waits for 1 MB more free disk space/);
  assert.equal(countOf(file, "blocks"), 0);
  await conversion.erase((type) => type === "a");
  await retry();
  await assertConverted(file, shards.slice(2));
});

for (const kept of [0, 5]) {
  Deno.test(`an unfinished tree does not count if the table has shrunk to ${kept} rows`, async () => {
    using file = plainFile(shards.slice(0, 1));
    const crashing = sessionsIn(file);
    fillDiskAfter(crashing, 1);
    const first = convert(crashing);
    await first.settled();
    await first.stop();
    assert.ok(countOf(file, "blocks") > 0);
    // Releases 5 to 7 serve from the table meanwhile.
    const rows = shards[0].rows.slice(0, kept);
    file.prepare("DELETE FROM rows WHERE key > ?").run(rows.at(-1)?.key ?? "");
    await convert(sessionsIn(file)).settled();
    await assertConverted(file, [{ ...shards[0], rows }]);
  });
}

Deno.test("a conversion ends although a copied row has vanished from the table", async () => {
  using file = plainFile(small);
  await convert(sessionsIn(file)).settled();
  file.exec("INSERT INTO checksums VALUES ('t', 0, 'vanished', 1)");
  await convert(sessionsIn(file)).settled();
  await assertConverted(file, small);
});

Deno.test("a conversion logs its progress every 10 s, and a new file logs nothing", async () => {
  using file = plainFile([0, 1, 2, 3, 4].map((it) => shardOf("t", it, 1)));
  const { lines, settled } = convert(sessionsIn(file));
  await settled();
  const progress = [{ shardsLeft: 5, shards: 5 }, { shardsLeft: 2, shards: 5 }, { shards: 5 }];
  assert.deepEqual(lines.map(([, fields]) => fields), progress);

  await using empty = openInMemory();
  const second = convert(empty);
  await second.settled();
  assert.ok(second.conversion.isDone);
  assert.deepEqual(second.lines, []);
});

Deno.test("a new state key leaves no plaintext of a converted table", async () => {
  await using folder = await tempFolder();
  const path = join(folder.path, "sessions.db");
  using file = plainFile(small, 4, path);
  const flip = (_what: string, bytes: Uint8Array) => bytes.map((it) => ~it);
  const database = sessionsIn(file, { keyId: "1", seal: flip, open: flip } as never);
  await convert(database).settled();
  await new KeyRewrite(database, { warn: (message) => assert.fail(message) }).ended;
  assert.ok(!new TextDecoder().decode(Deno.readFileSync(path)).includes("secret"));
  const [{ key, value }] = small[0].rows;
  assert.deepEqual(new DecryptedRows(database, "t", 0).get(key), value);
});

Deno.test("a damaged row ends a conversion, and the salvage keeps all others", async () => {
  using file = plainFile(small);
  const [lost, ...others] = small[1].rows;
  file.prepare("UPDATE rows SET value = x'00' WHERE shard = 1 AND key = ?").run(lost.key);
  const database = sessionsIn(file);
  await convert(database).settled();
  assert.match(database.damage.reason.message, /a checksum is wrong/);
  await using rebuilt = openInMemory();
  assert.deepEqual(await salvageUnconverted(database, rebuilt, signal), ["t/1"]);
  const keysOf = (shard: number) =>
    [...StoredRows.of(rebuilt, "t", shard).scan({ after: "", before: "~" })].map((it) => it.key);
  assert.deepEqual(keysOf(1), [...others.map((it) => it.key), `loss:${lost.key}`]);
  for (const shard of [0, 2]) {
    assert.deepEqual(
      keysOf(shard),
      small[shard].rows.map((it) => it.key),
    );
  }
});

Deno.test("no flipped bit of a table changes a shard that counts as intact", async () => {
  await using folder = await tempFolder();
  const path = join(folder.path, "sessions.db");
  plainFile(small, 4, path).close();
  const intact = Deno.readFileSync(path);
  const random = new Random(1);
  let salvages = 0;
  let saved = 0;
  for (let round = 0; round < 60; round++) {
    const bytes = intact.slice();
    // The headers of pages hold the structure, and are a small part of the file.
    const page = 4096 * (1 + random.below(bytes.length / 4096 - 1));
    const at = round % 2 ? page + random.below(24) : 4096 + random.below(bytes.length - 4096);
    bytes[at] ^= 1 << random.below(8);
    Deno.writeFileSync(path, bytes);
    using file = new DatabaseSync(path);
    file.exec("PRAGMA synchronous=OFF");
    const database = sessionsIn(file);
    const { conversion, settled } = convert(database);
    await settled();
    assert.equal(conversion.problem, undefined, `byte ${at}`);
    if (conversion.isDone) {
      const scrubbed = scrub(database, { sleep: () => Promise.resolve() } as never, signal);
      await scrubbed.catch((error) => assert.ok(isDamage(error), `${error}`));
    }
    await using rebuilt = openInMemory();
    const damaged = await salvageUnconverted(database, rebuilt, signal);
    if (database.damage.aborted) salvages++;
    for (const { shard, rows } of small) {
      const stored = StoredRows.of(rebuilt, "t", shard);
      if (stored.checkpoint.read()?.due !== checkpoint.due) continue;
      assert.deepEqual(
        [...stored.scan({ after: "", before: "~" })],
        rows,
        `byte ${at}: ${damaged}`,
      );
      if (database.damage.aborted) saved++;
    }
  }
  assert.ok(salvages > 10 && saved > salvages, `${salvages} salvages, ${saved} shards saved`);
});
