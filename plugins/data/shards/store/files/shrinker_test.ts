/** Returning the space of deleted rows, and the schedule of that work. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { tempFolder } from "../../../../../tests/harness/processes.ts";
import { scenario } from "../../../../../tests/simulation/harness.ts";
import { WorkerDatabase } from "../../../../cluster/storage/worker_database.ts";
import { openOnDisk } from "../database/database.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";
import { StoredRows } from "../stored/stored_rows.ts";
import { Shrinker } from "./shrinker.ts";

const checkpoint = { sequence: 1, receipts: [] };
const rows = Array.from({ length: 4000 }, (_, at) => ({
  key: `${10_000 + at}\u00e9`,
  value: new Uint8Array(at % 1500 + 1).fill(at),
  due: at % 3 / 2,
}));

function open(path: string, autoVacuum: string) {
  const database = new DatabaseSync(path);
  database.exec(`PRAGMA auto_vacuum=${autoVacuum}; PRAGMA journal_mode=WAL`);
  const opened = { database, path, [Symbol.dispose]: () => database.close() };
  return openOnDisk({ openInBackground: () => new WorkerDatabase(opened) });
}

for (const autoVacuum of ["INCREMENTAL", "NONE"]) {
  Deno.test(`a file with auto_vacuum ${autoVacuum} shrinks between reads and writes`, async () => {
    await using folder = await tempFolder();
    const path = join(folder.path, "sessions.db");
    const kept = rows.filter((_, at) => at % 20 === 0);
    {
      await using database = open(path, autoVacuum);
      const { file } = database;
      file.database.exec("PRAGMA application_id = -7");
      Deno.writeTextFileSync(`${path}-rebuild`, "left by a crash");
      const shard = new DecryptedRows(database, "type", 0);
      for (let round = 0; round < 2; round++) {
        await shard.write(rows, checkpoint, false);
        const full = file.bytes;
        const deleted = rows.filter((it) => !kept.includes(it));
        await shard.write(deleted.map(({ key }) => ({ key, due: 0 })), checkpoint, false);
        await StoredRows.of(database, "type", 0).purge();
        const shrinking = file.shrink(false);
        for (const row of kept.slice(0, 5)) {
          await shard.write([row], checkpoint, false);
          assert.deepEqual([...shard.scan({ after: "", before: "~" })], kept);
        }
        await shrinking;
        assert(file.bytes < full / 10, `${file.bytes} of ${full} bytes`);
      }
    }
    assert.deepEqual([...Deno.readDirSync(folder.path)].map((it) => it.name), ["sessions.db"]);
    await using database = open(path, autoVacuum);
    assert.deepEqual(
      [...new DecryptedRows(database, "type", 0).scan({ after: "", before: "~" })],
      kept,
    );
    const pragmas = ["integrity_check", "auto_vacuum", "user_version", "application_id"];
    assert.deepEqual(pragmas.map((it) => database.statement(`PRAGMA ${it}`).get()[it]), [
      "ok",
      2,
      2,
      -7,
    ]);
  });
}

scenario("shrinking is retried after a failure, and ends when idle", { seeds: 1 }, async (sim) => {
  const passes: boolean[] = [];
  await sim.node("a", (host) => {
    const shrink = (isIdle: boolean) =>
      passes.push(isIdle) === 2 ? Promise.reject(new Error("disk full")) : Promise.resolve();
    const shrinker = new Shrinker(host, shrink);
    shrinker.changed();
    return Promise.resolve({ stop: () => Promise.resolve(shrinker[Symbol.dispose]()) });
  });
  await sim.run(200_000);
  assert.deepEqual(passes, [false, true, true]);
});
