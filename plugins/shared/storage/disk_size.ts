/** Measures the disk of a folder. */

/** The sizes of a disk, in bytes. */
export interface DiskSize {
  readonly totalBytes: number;
  readonly freeBytes: number;
}

/** Returns undefined if the disk cannot be measured. */
export function measureDisk(folder: string): DiskSize | undefined {
  // Without the permission, Deno would prompt for it.
  if (Deno.permissions.querySync({ name: "sys", kind: "statfs" }).state !== "granted") return;
  try {
    // Loading node:fs takes 2 MiB, and most clients never measure their disk.
    const { statfsSync } = process.getBuiltinModule("node:fs");
    const size: { blocks: number; bavail: number; bsize: number; frsize?: number } = statfsSync(
      folder,
    );
    // Some virtual file systems report no size at all.
    if (size.blocks === 0) return undefined;
    const blockBytes = size.frsize || size.bsize;
    return { totalBytes: size.blocks * blockBytes, freeBytes: size.bavail * blockBytes };
  } catch {
    return undefined;
  }
}
