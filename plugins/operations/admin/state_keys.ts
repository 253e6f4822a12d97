/**
 * Finds the state keys that a node's data needs. It looks at the data itself, because some of it is
 * rewritten only when it is next used.
 */
import { Buffer } from "node:buffer";
import { basename } from "node:path";
import type { Databases, Settings, Store } from "../../../core/mod.ts";
import { isEncryptedFile } from "../../shared/backup/file.ts";
import {
  hasOldMessageData,
  hasOldShardData,
  type InspectableDatabases,
  keysInNote,
  messageKeyNote,
  shardKeyNotes,
} from "../../shared/storage/database_keys.ts";
import { mark } from "../../shared/storage/record_cipher.ts";
import {
  configuredKeys,
  hiddenKeyWarning,
  isSecretsOnly,
  noKey,
  trailerOf,
} from "../../shared/storage/sealing.ts";
import {
  clusterPaths,
  keyOfSecret,
  readTextIfExists,
  secretPaths,
} from "../../shared/storage/state_files.ts";

/** The files of `record_cipher.ts`. Segment 0 of a journal is a marker without data. */
const recordFiles =
  /^(?!damaged-)(.*-(?!0{8})\d{8}\.(journal|snapshot)|.*\.parked|spores(\.log)?)$/;
/** The files of a suspended replica that start with a header. */
const regionFiles = /^memory-[0-9a-f]{32}\.(0000|manifest)$/;
/** A file's first record starts within this many bytes. */
const headBytes = 64;
const chunkBytes = 1024 * 1024;
/** Stands for a key that is not configured, and whose id the data does not show. */
const unknownKey = "unknown";

/** A state key, or plaintext. */
export interface StateKeyUse {
  /** The key's id, `none` for plaintext, or `unknown`. */
  readonly id: string;
  /** False if the node lacks the key. */
  readonly isConfigured: boolean;
  /** The data that is stored under it. */
  readonly neededBy: readonly string[];
}

/** What an operator must know before a state key goes. */
export interface StateKeyReport {
  /** The id of the key that encrypts, or `none`. */
  readonly current: string;
  /** Every configured key, and every other that some data needs. */
  readonly keys: readonly StateKeyUse[];
  /** The databases whose free space may hold plaintext, or data under a former key. */
  readonly unerased: readonly string[];
  /** False if the state folder lacks `ca.key`, so that the node cannot rewrite it. */
  readonly hasCaKey: boolean;
  /** Set if the node's permissions may hide a key from it. */
  readonly warning?: string | undefined;
}

/** Where a node keeps its data. */
export interface NodeStorage {
  readonly settings: Pick<Settings, "stateDir" | "id">;
  readonly store: Store | undefined;
  readonly databases: (Databases & Partial<InspectableDatabases>) | undefined;
}

/** Some data, and a key that it needs. */
interface Need {
  readonly keyId: string;
  readonly data: string;
}

/** Reads which keys the node's data needs. */
export async function reportStateKeys(storage: NodeStorage): Promise<StateKeyReport> {
  const { settings, store, databases } = storage;
  const configured = configuredKeys();
  const ids = configured.keys.map((it) => it.id);
  const current = configured.current?.id ?? noKey;
  const needs = [
    ...await needsOfSecrets(settings),
    ...databases === undefined ? [] : needsOfDatabases(databases, current),
    ...store === undefined ? [] : await needsOfStore(store, ids),
  ];
  const keys = [...new Set([current, ...ids, ...needs.map((it) => it.keyId)])].map((id) => ({
    id,
    isConfigured: id === noKey || ids.includes(id),
    neededBy: needs.filter((it) => it.keyId === id).map((it) => it.data),
  }));
  const caKey = await readTextIfExists(clusterPaths(settings.stateDir).authorityKey);
  return {
    current,
    keys,
    unerased: current === noKey ? [] : unerasedDatabases(databases, current),
    hasCaKey: caKey !== undefined,
    warning: hiddenKeyWarning(),
  };
}

async function needsOfSecrets({ stateDir, id }: NodeStorage["settings"]): Promise<Need[]> {
  const needs: Need[] = [];
  for (const path of secretPaths(stateDir, id)) {
    const text = await readTextIfExists(path);
    if (text !== undefined) needs.push({ keyId: keyOfSecret(text), data: basename(path) });
  }
  return needs;
}

function needsOfDatabases(
  databases: NonNullable<NodeStorage["databases"]>,
  current: string,
): Need[] {
  const needs: Need[] = [];
  // The key file may have changed since the databases took their key from it.
  const writtenWith = databases.sealer?.keyId ?? noKey;
  if (writtenWith !== current) {
    needs.push({ keyId: writtenWith, data: "this process, until it restarts" });
  }
  const messages = databases.inspect?.("delivery.db", messageKeyNote);
  for (const id of messages === undefined ? [] : keysInNote(messages)) {
    needs.push({ keyId: id || noKey, data: "delivery.db" });
  }
  const shards = databases.inspect?.("sessions.db", shardKeyNotes) ?? [];
  for (const [id, { length }] of Map.groupBy(shards.flatMap(keysInNote), (it) => it)) {
    needs.push({ keyId: id || noKey, data: `sessions.db (${length} of ${shards.length} shards)` });
  }
  return needs;
}

function unerasedDatabases(databases: NodeStorage["databases"], current: string): string[] {
  const names: string[] = [];
  if (databases?.inspect?.("delivery.db", hasOldMessageData)) names.push("delivery.db");
  if (databases?.inspect?.("sessions.db", (it) => hasOldShardData(it, current))) {
    names.push("sessions.db");
  }
  return names;
}

async function needsOfStore(store: Store, ids: readonly string[]): Promise<Need[]> {
  const needs: Need[] = [];
  for (const name of await store.list()) {
    const isRegion = regionFiles.test(name);
    if (!isRegion && !recordFiles.test(name)) continue;
    const head = await store.read(name, { offset: 0, length: headBytes });
    if (head === undefined || head.every((it) => it === 0)) continue;
    if (isRegion ? isEncryptedFile(head) : includes(head, mark)) {
      needs.push({ keyId: await keyOfFile(store, name, ids), data: name });
    } else if (isRegion || !isSecretsOnly()) needs.push({ keyId: noKey, data: name });
  }
  return needs;
}

/** Files are rewritten whole, so the key of the first record is that of all. */
async function keyOfFile(store: Store, name: string, ids: readonly string[]): Promise<string> {
  for (let offset = 0;; offset += chunkBytes) {
    // Chunks overlap, so that no trailer is cut in two.
    const chunk = await store.read(name, { offset, length: chunkBytes + headBytes });
    if (!chunk?.length) return unknownKey;
    const found = ids.find((id) => includes(chunk, trailerOf(id)));
    if (found !== undefined) return found;
  }
}

function includes(bytes: Uint8Array, part: Uint8Array): boolean {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).includes(Buffer.from(part));
}
