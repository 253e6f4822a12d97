/**
 * The state folders of a node's workers. Each is a whole state folder of its own, so a worker never
 * opens the one that has a CA's key.
 */
import { join } from "node:path";
import { MycnetError } from "../../core/mod.ts";
import {
  clusterPaths,
  entriesIn,
  folderMode,
  ignoreNotFound,
  publicMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../plugins/shared/storage/state_files.ts";
import type { GroupPorts } from "./ports.ts";

/** The longest id of a node, less the longest suffix of a worker. */
const maxPrefixLength = 63 - "-w000".length;

/** A worker beside a node. */
export interface LocalWorker {
  /** From 1. */
  readonly number: number;
  readonly id: string;
  readonly stateDir: string;
  readonly portOffset: number;
  /** True if it is above the count, and so runs only until it has left. */
  readonly isSurplus: boolean;
}

const offsetPath = (stateDir: string): string => join(stateDir, "port-offset");
const leftPath = (stateDir: string): string => join(stateDir, "left");

/** Returns the workers to run, and creates the folders of new ones. @throws `usage`. */
export async function prepareWorkers(
  node: { readonly id: string; readonly stateDir: string },
  count: number,
  ports: GroupPorts,
): Promise<LocalWorker[]> {
  if (node.id.length > maxPrefixLength) {
    const message = `--workers: the id "${node.id}" leaves no room for a worker's suffix`;
    throw new MycnetError("usage", message, {
      remedy: `Use a node whose id has at most ${maxPrefixLength} characters.`,
    });
  }
  const parent = clusterPaths(node.stateDir).workers;
  const prefix = `${node.id}-w`;
  const workerOf = (number: number, portOffset: number): LocalWorker => {
    const id = prefix + number;
    return { number, id, stateDir: join(parent, id), portOffset, isSurplus: number > count };
  };

  const offsets = new Map<number, number>();
  for (const { name } of await entriesIn(parent)) {
    if (!name.startsWith(prefix) || !/^\d+$/.test(name.slice(prefix.length))) continue;
    const offset = Number(await readTextIfExists(offsetPath(join(parent, name))));
    if (!(offset > 0)) continue;
    offsets.set(Number(name.slice(prefix.length)), offset);
    ports.take(offset);
  }
  for (let number = 1; number <= count; number++) {
    if (offsets.has(number)) continue;
    const { stateDir, portOffset } = workerOf(number, await ports.takeFree());
    await Deno.mkdir(stateDir, { recursive: true, mode: folderMode });
    await writeFileAtomic(offsetPath(stateDir), `${portOffset}\n`, publicMode, `${Deno.pid}`);
    offsets.set(number, portOffset);
  }

  const workers: LocalWorker[] = [];
  for (const [number, offset] of offsets) {
    const worker = workerOf(number, offset);
    if (!worker.isSurplus) await bringBack(worker, node.stateDir);
    else if (!await isMember(worker)) continue;
    workers.push(worker);
  }
  return workers.sort((a, b) => a.number - b.number);
}

/** Readies a worker that has left. The gossip key may have been rotated while it was away. */
async function bringBack({ stateDir }: LocalWorker, nodeDir: string): Promise<void> {
  if (await readTextIfExists(leftPath(stateDir)) === undefined) return;
  await Deno.copyFile(clusterPaths(nodeDir).gossipKeyring, clusterPaths(stateDir).gossipKeyring)
    .catch(ignoreNotFound);
  await Deno.remove(leftPath(stateDir));
}

/** True if a worker has joined, and has not left since. */
async function isMember({ stateDir }: LocalWorker): Promise<boolean> {
  return await readTextIfExists(clusterPaths(stateDir).cluster) !== undefined &&
    await readTextIfExists(leftPath(stateDir)) === undefined;
}

/** Records that a worker has left. Its folder stays, so that it can return with the same id. */
export async function markLeft({ stateDir }: LocalWorker): Promise<void> {
  await writeFileAtomic(leftPath(stateDir), "", publicMode, `${Deno.pid}`);
}
