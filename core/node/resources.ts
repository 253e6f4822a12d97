/**
 * Measures the CPUs, memory and disk that this process can use, and names its machine.
 *
 * Deno opens /proc and /sys only with `--allow-all`. Without it, the limits are those that Deno
 * itself reports: whole CPUs, and the memory limit of the process's own cgroup.
 */
import { descriptionLimits, type NodeCapacity } from "@mycnet/protocols/identity";
import { hashText } from "@mycnet/protocols/balancing";
import { dirname, join } from "node:path";
import { machineVariable, readEnvIfGranted, readTextSync } from "../mod.ts";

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
    () =>
      lowest(
        Deno.systemMemoryInfo().total,
        globalThis.process.constrainedMemory(),
        limits.memoryBytes,
      ),
  );
  const diskBytes = folder && ifGranted({ name: "sys", kind: "statfs" }, () => diskBytesOf(folder));
  const all = { cpus: lowest(navigator.hardwareConcurrency, limits.cpus), memoryBytes, diskBytes };
  // Peers refuse a hello with an amount that is not finite.
  return Object.fromEntries(Object.entries(all).filter(([, it]) => Number.isFinite(it)));
}

/**
 * Names this machine without a permission prompt. Linux's boot id comes before the host name, because
 * containers share it, and machines from one image do not.
 */
export function machineName(): string | undefined {
  const path = "/proc/sys/kernel/random/boot_id";
  const name = readEnvIfGranted(machineVariable) ||
    ifGranted({ name: "read", path }, () => readTextSync(path).trim()) ||
    ifGranted({ name: "sys", kind: "hostname" }, () => Deno.hostname());
  if (!name) return undefined;
  if (name.length <= descriptionLimits.placeLength) return name;
  // The name of a Kubernetes Node has up to 253 characters.
  const suffix = `-${hashText(name).toString(36)}`;
  return name.slice(0, descriptionLimits.placeLength - suffix.length) + suffix;
}

/**
 * Returns the lowest limits of this process's cgroups and their ancestors, or Infinity. The formats
 * are in the kernel's cgroup-v2.rst, sched-bwc.rst and cgroup-v1/memory.rst.
 */
export function cgroupLimits(
  read: (path: string) => string | undefined,
): { cpus: number; memoryBytes: number } {
  let [cpus, memoryBytes] = [Infinity, Infinity];
  const mountinfo = read("/proc/self/mountinfo") ?? "";
  for (const [, names, path] of (read("/proc/self/cgroup") ?? "").matchAll(/^\d+:(.*?):(.+)$/gm)) {
    const controllers = names.split(",");
    for (const controller of ["", "cpu", "memory"].filter((it) => controllers.includes(it))) {
      for (const folder of cgroupFolders(mountinfo, controller, path)) {
        const numbers = (...files: string[]): number[] =>
          files.flatMap((it) => (read(`${folder}/${it}`) ?? "").split(" ").map(Number));
        if (controller !== "memory") {
          const [quota, period] = controller
            ? numbers("cpu.cfs_quota_us", "cpu.cfs_period_us")
            : numbers("cpu.max");
          cpus = lowest(cpus, quota / period);
        }
        if (controller !== "cpu") {
          // Above `memory.high` the kernel slows a process down until it has freed memory.
          const files = controller ? ["memory.limit_in_bytes"] : ["memory.max", "memory.high"];
          memoryBytes = lowest(memoryBytes, ...numbers(...files));
        }
      }
    }
  }
  return { cpus, memoryBytes };
}

/**
 * Returns the folders of a cgroup and its visible ancestors. A container without a cgroup namespace
 * sees the host's path, but only a subtree is mounted.
 * @param controller empty for cgroup v2.
 */
function cgroupFolders(mountinfo: string, controller: string, path: string): string[] {
  const partsOf = (path: string) => path.split("/").filter(Boolean);
  const unescape = (field: string) =>
    field.replace(/\\(\d{3})/g, (_, octal) => String.fromCharCode(parseInt(octal, 8)));
  const mounts = [...mountinfo.matchAll(/^(?:\S+ ){3}(\S+) (\S+) .* - (cgroup2?) \S* (\S+)$/gm)]
    .filter(([, , , type, options]) =>
      controller ? options.split(",").includes(controller) : type === "cgroup2"
    )
    .map(([, root, folder]) => ({ root: partsOf(unescape(root)), folder: unescape(folder) }));
  if (mounts.length === 0) mounts.push({ root: [], folder: join("/sys/fs/cgroup", controller) });
  const parts = partsOf(path);
  return mounts.flatMap(({ root, folder }) => {
    const below = parts.slice(root.length);
    const isOutside = below.includes("..") || root.some((it, at) => it !== parts[at]);
    if (isOutside) return [];
    return [folder, ...below.map((_, at) => join(folder, ...below.slice(0, at + 1)))];
  });
}

/** Returns the size of a folder's file system, or its parent's if the folder does not exist yet. */
function diskBytesOf(path: string): number | undefined {
  return ifGranted({ name: "read", path }, () => {
    const { existsSync, statfsSync } = globalThis.process.getBuiltinModule("node:fs");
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
