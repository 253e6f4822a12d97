// The Raft log, snapshots and backups with a state key.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { encodeSnapshot } from "@mycnet/protocols/coordination";
import type { RaftEntry } from "@mycnet/protocols/raft";
import type { Store } from "../../../../core/contracts/store.ts";
import { createHost } from "../../../../core/kernel/real_host.ts";
import { decodeGroup, GroupWriter } from "../../../shared/journal/group.ts";
import { MemoryStore } from "../../storage/memory_store.ts";
import { RecordCipher } from "../../../shared/storage/record_cipher.ts";
import { KeyOpener, KeySealer, parseKeyList } from "../../../shared/storage/sealing.ts";
import { magic as dataBackupMagic } from "../../../shared/backup/file.ts";
import { packParts, unpackParts } from "./backup.ts";
import { RaftDisk } from "./disk.ts";
import { checkRaftFormats } from "./disk_formats.ts";

const host = createHost({ log() {} });
const marker = "the launch code is 0000";
const payload = new TextEncoder().encode(marker);
const parts = [payload, new TextEncoder().encode(marker.repeat(7000)), payload];
const snapshot = { index: 1, term: 1, membership: { members: [] } };
const entry = (index: number, bytes = payload): RaftEntry => (
  { index, term: 1, kind: "command", payload: bytes }
);
// The second is as large as a segment, so the log spans three.
const entries = [entry(2), entry(3, new Uint8Array(4 << 20)), entry(4), entry(5)];

/** A reserved segment that starts with these bytes. */
const segmentWith = (start: Uint8Array) => Buffer.concat([start], 4 << 20);

function keys(...seeds: number[]) {
  const text = seeds.map((it) => new Uint8Array(32).fill(it).toBase64()).join("\n");
  return seeds.length === 0 ? [] : parseKeyList({ place: "test", text }).keys;
}

/** Encrypts with the first key, and decrypts with all. */
function withKeys(...seeds: number[]): RecordCipher {
  const [first, ...former] = keys(...seeds);
  const sealer = first && new KeySealer("records", [first, ...former], host);
  return new RecordCipher(sealer, sealer ?? new KeyOpener("records", []));
}

async function filled(cipher: RecordCipher): Promise<MemoryStore> {
  const store = new MemoryStore("disk");
  await using disk = (await RaftDisk.open(store, host, cipher)).disk;
  await disk.saveSnapshot(snapshot, parts);
  for (const it of entries) await disk.write({ sequence: it.index, pieces: [], entries: [it] });
  return store;
}

async function assertWhole(store: Store, cipher: RecordCipher): Promise<void> {
  await checkRaftFormats(store, cipher);
  const { disk, stored } = await RaftDisk.open(store, host, cipher);
  await using _closing = disk;
  assert.deepEqual(stored.entries, entries);
  assert.deepEqual(await Array.fromAsync(disk.parts()), parts);
}

async function filesOf(store: Store): Promise<[string, Buffer][]> {
  return await Promise.all(
    (await store.list()).map(async (name) => [name, Buffer.from((await store.read(name))!)]),
  );
}

async function filesWithMarker(store: Store): Promise<string[]> {
  return (await filesOf(store)).filter(([, bytes]) => bytes.includes(marker)).map(([name]) => name);
}

Deno.test("opening encrypts plain files, changes their key, and decrypts them again", async () => {
  const store = await filled(withKeys());
  assert.equal((await filesWithMarker(store)).length, 3);
  // The remains of torn writes, behind the last group and in the next segment.
  await store.append("raft-00000003.journal", payload);
  await store.write("raft-00000004.journal", segmentWith(payload));
  for (const cipher of [withKeys(1), withKeys(2, 1), withKeys(2)]) {
    await assertWhole(store, cipher);
    assert.deepEqual(await filesWithMarker(store), []);
  }
  await assertWhole(store, new RecordCipher(undefined, new KeyOpener("records", keys(2))));
  await assertWhole(store, withKeys());
});

Deno.test("a write after a conversion follows the converted groups", async () => {
  const store = new MemoryStore("disk");
  const log = Array.from({ length: 40 }, (_, at) => entry(at + 1));
  for (const [at, cipher] of [withKeys(), withKeys(1)].entries()) {
    await using disk = (await RaftDisk.open(store, host, cipher)).disk;
    await disk.write({ sequence: 1, pieces: [], entries: log.slice(20 * at, 20 * at + 20) });
  }
  const { disk, stored } = await RaftDisk.open(store, host, withKeys(1));
  await using _closing = disk;
  assert.deepEqual(stored.entries, log);
});

Deno.test("a conversion that stops at any file loses nothing", async () => {
  for (let allowed = 0; allowed < 4; allowed++) {
    const store = await filled(withKeys());
    const write = store.write.bind(store);
    let writes = 0;
    store.write = (name, bytes) =>
      writes++ === allowed ? Promise.reject(new Error("crash")) : write(name, bytes);
    await assert.rejects(RaftDisk.open(store, host, withKeys(1)), /crash/);
    await assertWhole(store, withKeys(2, 1));
    await assertWhole(store, withKeys(2));
    assert.deepEqual(await filesWithMarker(store), []);
  }
});

Deno.test("a missing or wrong key names the file, and changes nothing", async () => {
  const store = await filled(withKeys(1));
  const before = await filesOf(store);
  const refusal = { code: "state_key_missing", message: /raft-00000001\.journal is encrypted/ };
  for (const cipher of [withKeys(), withKeys(2)]) {
    await assert.rejects(checkRaftFormats(store, cipher), refusal);
    await assert.rejects(RaftDisk.open(store, host, cipher), refusal);
    assert.deepEqual(await filesOf(store), before);
  }
});

Deno.test("a torn encrypted group is a torn write, not a missing key", async () => {
  const store = await filled(withKeys(1));
  const segment = (await store.read("raft-00000003.journal"))!;
  const { identity, number, records } = decodeGroup(segment, new DataView(segment.buffer), 0)!;
  // The segment has two groups. Of the next, only the first sector is written, so it lacks its key id.
  const long = Buffer.concat([records![0].subarray(0, 20), Buffer.alloc(2000, 1)]);
  const torn = new GroupWriter().add(long).finish(identity, number + 2).slice(0, 512);
  await store.write("raft-00000004.journal", segmentWith(torn));
  await assertWhole(store, withKeys(1));
});

Deno.test("members send the same snapshot bytes with any key, and store them with their own", async () => {
  const piecesOf = async (cipher: RecordCipher) => {
    await using disk = (await RaftDisk.open(await filled(cipher), host, cipher)).disk;
    const pieces = [];
    for (let offset = 0; !pieces.at(-1)?.last; offset += 50_000) {
      pieces.push(await disk.readPiece({ to: 1, index: 1, offset }, 50_000));
    }
    return pieces;
  };
  const pieces = await piecesOf(withKeys(1));
  assert.deepEqual(pieces, await piecesOf(withKeys()));
  const store = new MemoryStore("disk");
  {
    await using disk = (await RaftDisk.open(store, host, withKeys(2))).disk;
    await disk.write({ sequence: 1, pieces: pieces.slice(0, 2), entries: [] });
    assert.deepEqual(await filesWithMarker(store), []);
    await disk.write({ sequence: 2, pieces: pieces.slice(2), snapshot, entries });
  }
  assert.deepEqual(await filesWithMarker(store), []);
  await assertWhole(store, withKeys(2));
});

Deno.test("a file of `mycnet backup` is refused with the command that restores it", async () => {
  const file = ReadableStream.from([dataBackupMagic, new Uint8Array(32)]);
  await assert.rejects(unpackParts(file, withKeys()), {
    code: "corrupted",
    remedy: /`mycnet restore`/,
  });
});

Deno.test("a backup is encrypted, and restores only whole and with its key", async () => {
  const state = { group: marker, recoveries: 0, revision: 0, sessions: [], entries: [] };
  const pack = (cipher?: RecordCipher) => [...packParts(encodeSnapshot(state), cipher)];
  const unpack = (file: Uint8Array[], ...seeds: number[]) =>
    unpackParts(ReadableStream.from(file), withKeys(...seeds));
  const file = pack(withKeys(1));
  assert(!Buffer.concat(file).includes(marker));
  assert.equal((await unpack(file, 2, 1)).group, marker);
  assert.equal((await unpack(pack(), 1)).group, marker);
  await assert.rejects(unpack(file), { code: "state_key_missing" });
  await assert.rejects(unpack(file, 2), { code: "state_key_missing" });
  await assert.rejects(unpack(file.toSpliced(-2, 1), 1), { code: "corrupted" });
  await assert.rejects(unpack(file.with(0, pack(withKeys(1))[0]), 1), { code: "corrupted" });
});
