/** Sessions as JSON, for the admin endpoint. */
import { keyProblem, MycnetError } from "../../../../core/mod.ts";
import {
  type SessionDetails,
  sessionJson,
  type SessionPage,
  storedJson,
  timeJson,
} from "../../../shared/backup/json.ts";
import { groupOf } from "../../../shared/shards/placement.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import type { TypeShards } from "../../shards/requests/type_shards.ts";
import { encodedStateOf } from "./states.ts";
import { type ListQuery, listSessions } from "./listing.ts";

/** A page ends with the session that takes its states beyond this size, in bytes. */
const pageBytes = 2 * 1024 * 1024;

/** Returns the first sessions of a listing. */
export async function pageOf(
  shards: TypeShards,
  query: ListQuery,
  limit: number,
): Promise<SessionPage> {
  const sessions: SessionPage["sessions"][number][] = [];
  let size = 0;
  for await (const batch of listSessions(shards, query)) {
    for (const session of batch) {
      if (sessions.length >= limit || size >= pageBytes) {
        return { sessions, next: sessions.at(-1)!.key };
      }
      size += encodedStateOf(session)?.length ?? 0;
      sessions.push(listedJson(session, true));
    }
  }
  return { sessions };
}

/** Converts a listed session. */
export function listedJson(
  [key, bytes, changedAt, timers, stateVersion, state]: ListedSession,
  includesState: boolean,
): SessionPage["sessions"][number] {
  return {
    key,
    bytes,
    changedAt: timeJson(changedAt),
    stateVersion,
    timers: timers.map(([name, due, method, failures, isParked]) => (
      { name, method, dueAt: timeJson(due), failures, parked: isParked || undefined }
    )),
    ...includesState && state && { state: storedJson(state) },
  };
}

/** Returns one session. @throws `not_found`. */
export async function detailsOf(shards: TypeShards, key: string): Promise<SessionDetails> {
  const shard = await findShard(shards, key);
  const image = await shards.ask(shard, "get", { key });
  if (image === null) throw noSession(shards, key);
  const { type } = shards;
  const [_key, _stateVersion, state] = image;
  return { type, ...sessionJson(image), bytes: state.length, shard, owner: shards.ownerOf(shard) };
}

/** Deletes one session, as `context.delete()` would. @throws `not_found`. */
export async function deleteOne(
  shards: TypeShards,
  key: string,
  id: string,
  eraseHistory = false,
): Promise<void> {
  const existed = await shards.ask(await findShard(shards, key), "replace", {
    id,
    key,
    overwrite: true,
    eraseHistory,
  });
  if (!existed && !eraseHistory) throw noSession(shards, key);
}

/** Has a session's parked timers run again, and returns their names. */
export async function retryTimers(shards: TypeShards, key: string): Promise<string[]> {
  return await shards.ask(await findShard(shards, key), "retryTimers", { key });
}

/** Returns the shard of a key. An engine places a row by the key's group, not by the whole key. */
async function findShard(shards: TypeShards, key: string): Promise<number> {
  const problem = keyProblem(key);
  if (problem !== undefined) throw new MycnetError("invalid_argument", `key: ${problem}`);
  const shard = shards.shardOf(key);
  const groupShard = shards.shardOf(groupOf(key));
  const isEngineRow = shard !== groupShard && await shards.ask(shard, "hasEngine", null);
  return isEngineRow ? groupShard : shard;
}

function noSession({ type }: TypeShards, key: string): MycnetError {
  return new MycnetError("not_found", `"${type}" has no session ${JSON.stringify(key)}`, {
    remedy: `\`mycnet sessions list ${type}\` lists its keys.`,
  });
}
