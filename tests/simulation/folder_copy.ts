/** Copies of a simulated node's whole state folder, as a machine's snapshot has them. */
import type { DatabaseSync } from "node:sqlite";
import type { Node } from "../../mod.ts";
import type { SimNode } from "../../simulation.ts";
import { databasesOn } from "../../simulator/store.ts";
import { storeOf } from "./coordination/damage.ts";

/** Files and databases by name. */
export interface FolderCopy {
  readonly files: ReadonlyMap<string, Uint8Array>;
  readonly databases: ReadonlyMap<string, Uint8Array>;
}

/** Copies a node's folder at one instant. The node may be running. */
export async function copyFolder(node: SimNode<Node>): Promise<FolderCopy> {
  const open: Map<string, DatabaseSync> = databasesOn(node.disk).files;
  let names: readonly string[];
  // A copy of an open transaction would commit half of it.
  do names = await storeOf(node).list(); while ([...open.values()].some((it) => it.isTransaction));
  return {
    files: new Map(names.map((it) => [it, node.disk.peek(it)!])),
    databases: new Map([...open].map(([name, it]) => [name, it.serialize()])),
  };
}

/** Replaces the folder of a node that is down. */
export async function putFolderBack(node: SimNode<Node>, copy: FolderCopy): Promise<void> {
  node.disk.erase();
  for (const [name, bytes] of copy.files) await storeOf(node).write(name, bytes);
  for (const [name, bytes] of copy.databases) {
    databasesOn(node.disk).open(name).database.deserialize(bytes);
  }
}
