/**
 * Measures the CPUs, memory and disk that this process can use.
 *
 * Deno opens /proc and /sys only with `--allow-all`. Without it, the limits are those that Deno
 * itself reports: whole CPUs, and the memory limit of the process's own cgroup.
 */
import type { NodeCapacity } from "@mycnet/protocols/identity";
import { dirname } from "node:path";
import process from "node:process";
import { readTextSync } from "../kit/text_input.ts";

/**
 * Returns what can be measured without a permission prompt.
 * @param folder a folder on the disk to measure. A start omits it, because loading node:fs is slow.
 */
export function measureResources(folder?: string): NodeCapacity {
  const limits = cgroupLimits((path) =>
    ifGranted({ name: "read", path }, () => readTextSync(path))
  );
  const memoryBytes = ifGranted(
    { name: "sys", kind: "systemMemoryInfo" },
    () => lowest(Deno.systemMemoryInfo().total, process.constrainedMemory(), limits.memoryBytes),
  );
  const diskBytes = folder && ifGranted({ name: "sys", kind: "statfs" }, () => diskBytesOf(folder));
  const all = { cpus: lowest(navigator.hardwareConcurrency, limits.cpus), memoryBytes, diskBytes };
  // Peers refuse a hello with an amount that is not finite.
  return Object.fromEntries(Object.entries(all).filter(([, it]) => Number.isFinite(it)));
}

/**
 * Returns the lowest limits of this process's cgroups and their ancestors, or Infinity. The formats
 * are in the kernel's cgroup-v2.rst, sched-bwc.rst and cgroup-v1/memory.rst.
 */
export function cgroupLimits(
  read: (path: string) => string | undefined,
): { cpus: number; memoryBytes: number } {
  let [cpus, memoryBytes] = [Infinity, Infinity];
  for (const [, names, path] of (read("/proc/self/cgroup") ?? "").matchAll(/^\d+:(.*?):(.+)$/gm)) {
    const controllers = names.split(",");
    const parts = path.split("/").filter(Boolean);
    if (parts.includes("..")) continue; // The cgroup is outside this cgroup namespace.
    // A container without a cgroup namespace sees the host's path, but its own files at depth 0.
    for (let depth = 0; depth <= parts.length; depth++) {
      const numbers = (mount: string, file: string): number[] =>
        (read([mount, ...parts.slice(0, depth), file].join("/")) ?? "").split(" ").map(Number);
      if (names === "") {
        const [quota, period] = numbers("/sys/fs/cgroup", "cpu.max");
        cpus = lowest(cpus, quota / period);
        memoryBytes = lowest(memoryBytes, ...numbers("/sys/fs/cgroup", "memory.max"));
      }
      if (controllers.includes("cpu")) {
        const [quota] = numbers("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us");
        const [period] = numbers("/sys/fs/cgroup/cpu", "cpu.cfs_period_us");
        cpus = lowest(cpus, quota / period);
      }
      if (controllers.includes("memory")) {
        const [limit] = numbers("/sys/fs/cgroup/memory", "memory.limit_in_bytes");
        memoryBytes = lowest(memoryBytes, limit);
      }
    }
  }
  return { cpus, memoryBytes };
}

/** Returns the size of a folder's file system, or its parent's if the folder does not exist yet. */
function diskBytesOf(path: string): number | undefined {
  return ifGranted({ name: "read", path }, () => {
    const { existsSync, statfsSync } = process.getBuiltinModule("node:fs");
    if (!existsSync(path) && dirname(path) !== path) return diskBytesOf(dirname(path));
    const size: { blocks: number; bsize: number; frsize?: number } = statfsSync(path);
    return size.blocks * (size.frsize || size.bsize);
  });
}

/** Ignores the values that mean "no limit": 0, -1, and NaN from `max`. */
function lowest(...limits: number[]): number {
  return Math.min(...limits.filter((it) => it > 0));
}

function ifGranted<T>(permission: Deno.PermissionDescriptor, measure: () => T): T | undefined {
  try {
    return Deno.permissions.querySync(permission).state === "granted" ? measure() : undefined;
  } catch {
    return undefined; // A missing file or API must not keep the node from starting.
  }
}
