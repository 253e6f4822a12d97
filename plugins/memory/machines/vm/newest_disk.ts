/**
 * Chooses the disk from which `vm start` boots a guest.
 *
 * A node that does not answer may have a newer disk than all others. So a disk counts as the newest
 * only if the guest's record names its node, or `vm stop` has marked it. A start removes that mark.
 */
import { MycnetError } from "../../../../core/mod.ts";
import { type DiskLabel, diskRoles } from "./disk_file.ts";

/** A complete disk on some node. */
export interface FoundDisk extends DiskLabel {
  readonly node: string;
}

/** What the record of a guest says. A stopped guest has none. */
interface Holders {
  readonly id: string;
  readonly nodes: readonly string[];
}

/** @throws `not_found`; `unavailable` if a newer disk may exist, unless `force` is set. */
export function newestDisk(
  name: string,
  found: readonly FoundDisk[],
  holders: Holders | undefined,
  force: boolean,
): FoundDisk {
  const disks = found.filter((it) => holders === undefined || it.hardware.id === holders.id);
  disks.sort(newestFirst);
  if (disks.length === 0) {
    throw new MycnetError("not_found", `no reachable node has a disk of "${name}"`, {
      remedy: "Start the nodes that ran it, or pass a disk to `mycnet vm run --image`.",
    });
  }
  const named = disks.find((it) => holders?.nodes.includes(it.node));
  if (named !== undefined) return named;
  const [newest] = disks;
  if (force || holders === undefined && newest.role === "stopped") return newest;
  const message = `the newest reachable disk of "${name}", on "${newest.node}", may be outdated`;
  const last = holders?.nodes.join(" or ") ?? "the node that ran it last";
  throw new MycnetError("unavailable", message, {
    remedy: `Start ${last}, or pass --force to boot from this disk and lose any later writes.`,
  });
}

function newestFirst(a: DiskLabel, b: DiskLabel): number {
  if (a.epoch !== b.epoch) return b.epoch - a.epoch;
  if (a.role !== b.role) return diskRoles.indexOf(b.role) - diskRoles.indexOf(a.role);
  return b.checkpoint - a.checkpoint;
}
