// Reads and damages the rows of a `sessions.db` behind its node's back.
import type { DatabaseSync } from "node:sqlite";
import type { Sealer } from "../../core/contracts/store.ts";
import type { StoredWrite } from "../../plugins/data/shards/store/database/checksums.ts";
import { openOnDisk } from "../../plugins/data/shards/store/database/database.ts";
import { RowCursor } from "../../plugins/data/shards/store/lsm/block.ts";
import { StoredRows } from "../../plugins/data/shards/store/stored/stored_rows.ts";

export interface RowName {
  readonly type: string;
  readonly shard: number;
  readonly key: string;
}

interface Block extends Omit<RowName, "key"> {
  readonly id: number;
  readonly data: Uint8Array;
}

function select<Row>(database: DatabaseSync, sql: string): Row[] {
  return database.prepare(sql).all() as Row[];
}

/** Opens a connection as a session database, which never closes it. */
export function sessionsIn(database: DatabaseSync, sealer?: Sealer) {
  const opened = { database, path: "sessions.db", [Symbol.dispose]() {} };
  return openOnDisk({ open: () => opened, sealer } as never);
}

/** Returns the rows of all shards. */
export async function storedRows(database: DatabaseSync) {
  const found = [];
  for (const rows of StoredRows.allOf(sessionsIn(database))) {
    const { type, shard } = rows.name;
    for (let page = await rows.page(""); page !== undefined; page = await rows.page(page.last)) {
      found.push(...page.rows.map((it) => ({ type, shard, ...it })));
    }
  }
  return found;
}

/** Stores rows. With `replace`, their shards have no others afterwards. */
export async function storeRows(
  database: DatabaseSync,
  rows: readonly (RowName & StoredWrite)[],
  replace = false,
): Promise<void> {
  const sessions = sessionsIn(database);
  for (const group of Map.groupBy(rows, (it) => `${it.type}/${it.shard}`).values()) {
    const target = StoredRows.of(sessions, group[0].type, group[0].shard);
    await target.write([...new Map(group.map((it) => [it.key, it])).values()], [], replace);
    await target.merge();
  }
}

/** Flips a bit in the value or the key of every version of the chosen rows. */
export function rotRows(
  database: DatabaseSync,
  isChosen: (row: RowName) => boolean = () => true,
  part: "value" | "key" = "value",
): void {
  const blocks = select<Block>(database, "SELECT * FROM blocks WHERE type IS NOT NULL");
  for (const { id, type, shard, data } of blocks) {
    const cursor = RowCursor.over(data);
    while (cursor.next()) {
      if (!isChosen({ type, shard, key: cursor.key })) continue;
      const hasValue = cursor.end > cursor.keyEnd;
      if (part === "key") data[cursor.keyEnd - 1] ^= 1;
      else data[hasValue ? cursor.end - 1 : cursor.start] ^= 1;
    }
    database.prepare("UPDATE blocks SET data = ? WHERE id = ?").run(data, id);
  }
}
