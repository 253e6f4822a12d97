/** Rewriting the database when its state key changes. */
import assert from "node:assert/strict";
import { DatabaseSync } from "node:sqlite";
import type { Sealer } from "../../../../../core/mod.ts";
import { tempFolder } from "../../../../../tests/harness/processes.ts";
import { sessionsIn } from "../../../../../tests/harness/session_rows.ts";
import { shardKeyNotes } from "../../../../shared/storage/database_keys.ts";
import { KeySealer, parseKeyList } from "../../../../shared/storage/sealing.ts";
import type { ShardDatabase } from "../database/database.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";
import { KeyRewrite } from "./encryption.ts";

const host = { randomBytes: (length: number) => crypto.getRandomValues(new Uint8Array(length)) };
const log = { warn() {} };
const value = new TextEncoder().encode("secret ".repeat(1500));
const keys = Array.from({ length: 600 }, (_, at) => `${at}`);

function sealer(...seeds: number[]): Sealer {
  const text = seeds.map((it) => new Uint8Array(32).fill(it).toBase64()).join(" ");
  const [first, ...former] = parseKeyList({ place: "a test", text }).keys;
  return new KeySealer("databases", [first, ...former], host);
}

async function fill(database: ShardDatabase): Promise<void> {
  await new KeyRewrite(database, log).ended;
  const rows = keys.map((key) => ({ key, value, due: 0 }));
  await new DecryptedRows(database, "t", 0).write(rows, { sequence: 1, receipts: [] }, true);
}

async function assertReadable(database: ShardDatabase): Promise<void> {
  const rows = new DecryptedRows(database, "t", 0);
  await rows.open();
  for (const key of keys) assert.deepEqual(rows.get(key), value);
}

Deno.test("a rotation that is interrupted and called off leaves no row under its key", async () => {
  using file = new DatabaseSync(":memory:");
  await fill(sessionsIn(file, sealer(1)));

  let pages = 0;
  const fillsUp = { freeBytes: () => pages++ < 2 ? Infinity : 0 };
  const rotating = sessionsIn(file, sealer(2, 1));
  const interrupted = new KeyRewrite(rotating, log, fillsUp);
  await interrupted.ended;
  assert.match(interrupted.problem!, /not fully rewritten/);
  await assertReadable(rotating);
  await assert.rejects(assertReadable(sessionsIn(file, sealer(1))), { code: "state_key_missing" });

  await new KeyRewrite(sessionsIn(file, sealer(1, 2)), log).ended;
  assert.deepEqual(shardKeyNotes(file), [sealer(1).keyId]);
  await assertReadable(sessionsIn(file, sealer(1)));
});

Deno.test("a rewrite stays out of the reserve, reports that, and ends once there is room", async () => {
  await using folder = await tempFolder();
  const path = `${folder.path}/sessions.db`;
  using file = new DatabaseSync(path);
  await fill(sessionsIn(file));
  const diskBytes = 2.5 * Deno.statSync(path).size;

  const progress = new Set<string | undefined>();
  const short: KeyRewrite = new KeyRewrite(sessionsIn(file, sealer(1)), log, {
    freeBytes() {
      progress.add(short.progress);
      return diskBytes - Deno.statSync(path).size;
    },
  });
  await short.ended;
  assert.match([...progress].at(-1)!, /0 of 1 shards and [1-9] MB are done/);
  assert.equal(short.progress, undefined);
  assert.match(short.problem!, /may hold plaintext.*needs \d+ MB more free disk space/);
  assert.ok(Deno.statSync(path).size < diskBytes / 2);

  const roomy = new KeyRewrite(sessionsIn(file, sealer(1)), log);
  await roomy.ended;
  assert.equal(roomy.problem, undefined);
  assert.ok(!Deno.readTextFileSync(path).includes("secret"));
  await assertReadable(roomy.database);
});
