import assert from "node:assert/strict";
import { joinBytes } from "@mycnet/protocols/bytes";
import { encode } from "@mycnet/protocols/codec";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { packBlock } from "./blocks.ts";
import { BackupWriter, readBlocks } from "./file.ts";
import { summarize } from "./summary.ts";

const host = createHost();
const header = { kind: "header", cluster: "shop", release: 4, takenAt: 1, types: ["account"] };
const sessions = (key) => (
  {
    kind: "sessions",
    type: "account",
    sessions: [[key, 1, encode(7), 0]],
    results: [],
    lastEvent: 0,
  }
);
const verify = (chunks) => summarize(readBlocks(chunks, "it", host));

function partsOf(blocks = [header, sessions("ada"), sessions("bob")]): Uint8Array[] {
  const writer = new BackupWriter(host);
  return [writer.start, ...blocks.map((it) => writer.block(packBlock(it))), writer.end()];
}

Deno.test("a file is read however it is cut into chunks", async () => {
  const file = joinBytes(partsOf());
  for (let size = 1; size <= file.length; size++) {
    const chunks = [];
    for (let at = 0; at < file.length; at += size) chunks.push(file.subarray(at, at + size));
    assert.deepEqual((await verify(chunks)).types, [{ name: "account", sessions: 2 }]);
  }
});

Deno.test("every truncation and every changed byte is refused", async () => {
  const file = joinBytes(partsOf());
  for (let at = 0; at < file.length; at++) {
    await assert.rejects(verify([file.subarray(0, at)]), /truncated/);
    const code = at === 8 ? "format_too_new" : "corrupted";
    await assert.rejects(verify([file.with(at, file[at] ^ 2)]), { code });
  }
});

Deno.test("missing, moved, added and malformed blocks are refused", async () => {
  const [start, first, ada, bob, end] = partsOf();
  const shards = { kind: "records", tier: "primary", table: "mycnet.shards", records: [] };
  for (
    const parts of [
      [start, first, bob, end],
      [start, first, bob, ada, end],
      [start, first, ada, bob, end, start],
      partsOf([]),
      partsOf([header, header]),
      partsOf([header, sessions("")]),
      partsOf([header, shards]),
    ]
  ) await assert.rejects(verify(parts), { code: "corrupted" });
});

Deno.test("a backup that has failed ends with its reason", async () => {
  const writer = new BackupWriter(host);
  const parts = [writer.start, writer.failure(new MycnetError("state_lost", "shard 3 is gone"))];
  await assert.rejects(verify(parts), { code: "state_lost", message: /shard 3 is gone/ });
});
