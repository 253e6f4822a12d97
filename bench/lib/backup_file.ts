/** Writes a backup of generated sessions, since a restore fills a cluster much faster than calls. */
import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { shardOfKey } from "@mycnet/protocols/replication";
import {
  type Block,
  blockBytes,
  packBlock,
  type SessionImage,
} from "../../plugins/shared/backup/blocks.ts";
import { BackupWriter } from "../../plugins/shared/backup/file.ts";
import { currentRelease } from "../../plugins/shared/node/release.ts";
import { rootPath } from "../../tests/harness/processes.ts";

/** The sessions `key-0` and so on of one type. */
export interface GeneratedSessions {
  readonly type: string;
  readonly shards: number;
  readonly count: number;
  state(number: number): unknown;
}

/** Yields the numbers from `first` that are below `count` and start with its digits, as text sorts. */
function* inTextOrder(first: number, count: number): Generator<number> {
  if (first >= count) return;
  yield first;
  if (first === 0) return;
  for (let digit = 0; digit < 10; digit++) yield* inTextOrder(10 * first + digit, count);
}

function* blocksOf({ type, shards, count, state }: GeneratedSessions): Generator<Block> {
  const takenAt = Date.now();
  yield { kind: "header", cluster: "bench", release: currentRelease, takenAt, types: [type] };
  const empty = { kind: "sessions", type, results: [], lastEvent: 0 } as const;
  const blockSessions = Math.ceil(blockBytes / encode(state(0)).length);
  const groups = Array.from({ length: shards }, (): SessionImage[] => []);
  for (let digit = 0; digit < 10; digit++) {
    for (const number of inTextOrder(digit, count)) {
      const key = `key-${number}`;
      const group = groups[shardOfKey(key, shards)];
      group.push([key, 1, encode(state(number)), takenAt]);
      if (group.length === blockSessions) yield { ...empty, sessions: group.splice(0) };
    }
  }
  for (const sessions of groups) yield { ...empty, sessions };
}

/** Replaces a type's sessions in the cluster whose state is in `folder`. */
export async function restoreGenerated(folder: string, sessions: GeneratedSessions): Promise<void> {
  const file = `${folder}/generated.backup`;
  writeBackup(file, sessions);
  const target = ["--type", sessions.type, "--state-dir", folder, "--node", "voter-0"];
  const args = ["run", "-A", `${rootPath}mod.ts`, "restore", file, "--overwrite", ...target];
  const { success, stderr } = await new Deno.Command(Deno.execPath(), { args }).output();
  assert.ok(success, new TextDecoder().decode(stderr));
  Deno.removeSync(file);
}

/** Writes the file. */
export function writeBackup(path: string, sessions: GeneratedSessions): void {
  const writer = new BackupWriter({
    randomBytes: (length) => crypto.getRandomValues(new Uint8Array(length)),
  });
  Deno.writeFileSync(path, writer.start);
  for (const block of blocksOf(sessions)) {
    Deno.writeFileSync(path, writer.block(packBlock(block)), { append: true });
  }
  Deno.writeFileSync(path, writer.end(), { append: true });
}
