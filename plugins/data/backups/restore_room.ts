/** Checks that a restore fits the disks of the hosts, and the Raft group's memory. */
import { coordinationLimits, entrySize } from "@mycnet/protocols/coordination";
import type { TableEntry } from "../../../core/mod.ts";
import { megabytes } from "../../shared/storage/disk_reserve.ts";
import type { Checklist } from "./checklist.ts";
import type { RestorePlan } from "./restore_plan.ts";
import { countOpenShards, lostShards, type Target } from "./restore_targets.ts";
import { treeRowBytes } from "./row_size.ts";

/** The most that a type's journal and the write-ahead log hold of a load at a time, in bytes. */
const transientBytes = 24_000_000;
/** The typical key of an index's entry, in bytes. A backup has no entries: the hosts derive them. */
const indexKeyBytes = 80;

/** Checks the free space of each node that holds a copy. */
export async function checkDisks(
  checks: Checklist,
  plan: RestorePlan,
  targets: readonly Target[],
): Promise<void> {
  const hosts = targets.flatMap((target) => target.hosts.map((host) => ({ target, ...host })));
  for (const [node, own] of Map.groupBy(hosts, (it) => it.node)) {
    const subject = `disk space on "${node}"`;
    const { freeBytes, reserveBytes = 0 } = own.find((it) => it.facts)?.facts ?? {};
    if (freeBytes === undefined) {
      checks.unknown(subject, own[0].problem ?? "it has no folder, or lacks --allow-sys=statfs");
      continue;
    }
    const loads = own.map(({ target }) => loadOf(plan, target, node));
    const passingBytes = loads.reduce((sum, it) => sum + it.passingBytes, 0);
    // The load may pass through the reserve, but its rows must not stay there.
    const marginBytes = Math.max(passingBytes, reserveBytes);
    let addedBytes = loads.reduce((sum, it) => sum + it.diskBytes, 0);
    // The new rows take the place of the present ones. Adding those up reads them all.
    for (const { target, diskBytes } of addedBytes + marginBytes > freeBytes ? loads : []) {
      if (diskBytes === 0) continue;
      const replaced = await bytesOf(target) / plan.contents.get(target.shards.type)!.bytes;
      addedBytes -= diskBytes * Math.min(1, replaced);
    }
    const neededBytes = addedBytes < 1 ? passingBytes : addedBytes + marginBytes;
    const found = `it needs about ${megabytes(neededBytes)}, and has ${megabytes(freeBytes)} free`;
    if (neededBytes <= freeBytes) checks.pass(subject, found);
    else {
      const remedy = "Make room there, add hosts, or restore fewer types with --type.";
      checks.fail(subject, "too_large", `the backup does not fit on "${node}": ${found}`, remedy);
    }
  }
}

/** Checks that the file's stores fit beside those that stay. As it loads, each may take as much as remains free. */
export function checkStoreQuota(
  checks: Checklist,
  plan: RestorePlan,
  staying: readonly TableEntry[],
): void {
  const sizes = [...plan.tableBytes.values()];
  if (sizes.length === 0) return;
  let loadedBytes = staying.reduce((sum, it) => sum + entrySize(it), 0);
  let neededBytes = 0;
  for (const bytes of sizes) {
    loadedBytes += bytes;
    neededBytes = Math.max(neededBytes, loadedBytes + bytes);
  }
  const limit = coordinationLimits.stateBytes;
  const found = `they need ${megabytes(neededBytes)} of its ${megabytes(limit)}`;
  const subject = "room for the stores in the Raft group";
  if (neededBytes <= limit) return checks.pass(subject, found);
  const remedy = "Delete keys of other stores, or restore into a cluster that uses etcd.";
  checks.fail(subject, "too_large", `the stores do not fit in the Raft group: ${found}`, remedy);
}

/** Returns the bytes that a node stores of a type for good, and during the load. */
function loadOf(
  plan: RestorePlan,
  target: Target,
  node: string,
): { target: Target; diskBytes: number; passingBytes: number } {
  const { shards } = target.status;
  const own = shards.filter((it) => it.copies.some((copy) => copy.node === node));
  const contents = plan.contents.get(target.shards.type);
  const indexes = Math.max(0, ...target.hosts.map((it) => it.facts?.indexes?.length ?? 0));
  const indexBytes = indexes * (contents?.sessions ?? 0) * treeRowBytes(indexKeyBytes, 0);
  const diskBytes = ((contents?.treeBytes ?? 0) + indexBytes) * own.length / shards.length;
  return { target, diskBytes, passingBytes: Math.min(2 * diskBytes, transientBytes) };
}

/** A closed shard does not say its size. An interrupted restore must not be refused for that. */
async function bytesOf(target: Target): Promise<number> {
  const { shards } = target;
  const lost = lostShards(target);
  if (countOpenShards(target) + lost.length < shards.all.length) return Infinity;
  let bytes = 0;
  for (const shard of shards.all.filter((it) => !lost.includes(it))) {
    bytes += await shards.ask(shard, "total", { of: "bytes" });
  }
  return bytes;
}
