/** Virtual machines that fail over to a second node when their host dies. */
import { type Capability, capability } from "../kernel/plugin.ts";
import type { PrimaryStatus } from "./memory.ts";

/** Options of a virtual machine. Paths are on the node, relative to its configuration. */
export interface VmOptions {
  /** The cluster-wide name: 1 to 63 letters, digits, `-` and `_`. */
  readonly name: string;
  /** A raw or qcow2 disk image that references no other file. It is copied, never modified. */
  readonly image?: string | undefined;
  /** A Linux kernel to boot directly. Backups need the same file at the same path. */
  readonly kernel?: string | undefined;
  /** The kernel's initrd. Backups need the same file at the same path. */
  readonly initrd?: string | undefined;
  /** The kernel command line. */
  readonly append?: string | undefined;
  /** The memory size: `"512M"` or `"2G"`, at least 16M. Default `"1G"`. */
  readonly memory?: string | undefined;
  /** The number of virtual CPUs. Default 1. */
  readonly cpus?: number | undefined;
  /** A fixed time between checkpoints, as a duration or in ms. Default: whenever output waits. */
  readonly interval?: number | string | undefined;
  /** The bridge that the VM's tap device joins on each node. Default: QEMU's user network. */
  readonly bridge?: string | undefined;
  /** User network TCP forwards, `[address:]port:guestPort`. Default address: loopback. */
  readonly publish?: readonly string[] | undefined;
  /** The preferred backup node. */
  readonly backup?: string | undefined;
}

/** A guest's state. `off`, `crashed`: caused by the guest. `failed`: QEMU died without a backup. */
export type GuestState = "running" | "off" | "crashed" | "failed";

/** The guest's status, as reported by its primary. */
export interface GuestStatus {
  /** The guest's state. */
  readonly state: GuestState;
  /** The path of the guest's raw disk image on that node, if any. */
  readonly disk: string | undefined;
  /** The QEMU process id, while it runs. */
  readonly pid: number | undefined;
  /** Problems and warnings, one sentence each. */
  readonly notes: readonly string[];
}

/** A virtual machine of the cluster. */
export interface VmStatus {
  /** The VM's name. */
  readonly name: string;
  /** The guest's memory size, excluding its disk. */
  readonly memoryBytes: number;
  /** Set if it waits for {@linkcode VirtualMachines.start}: after a stop, or the loss of its memory. */
  readonly inactive?: "stopped" | "lost";
  /** The node that runs it, or has a stopped one's disk. Empty if that node is not known yet. */
  readonly primary: string;
  /** The node that would take over. */
  readonly backup: string | undefined;
  /** Increases each time the primary changes. */
  readonly epoch: number;
  /** The guest's status. Undefined if the primary does not respond. */
  readonly guest: GuestStatus | undefined;
  /** The checkpoint statistics. */
  readonly replication: PrimaryStatus | undefined;
}

/** A chunk of a guest's serial console output. */
export interface ConsoleOutput {
  /** The chunk's byte offset in the output, counted across failovers. */
  readonly offset: number;
  /** The output, up to the last acknowledged checkpoint. */
  readonly bytes: Uint8Array;
}

/** The cluster's virtual machines. Calls may throw `no_quorum`, or `not_found` for a name. */
export interface VirtualMachines {
  /**
   * Starts a VM on this node. Its backup is synchronised while it runs.
   * @throws `invalid_argument`, `already_exists` (also for a stopped or lost one, unless the image
   * is its disk), `overloaded` (no room), `unavailable` (no QEMU).
   */
  run(options: VmOptions): Promise<void>;
  /** Lists all VMs, including stopped ones, sorted by name. */
  list(): Promise<readonly VmStatus[]>;
  /** Returns the status of one VM. */
  status(name: string): Promise<VmStatus>;
  /** Reads a VM's console from an offset. The last 256 KiB are kept. */
  console(name: string, offset: number): Promise<ConsoleOutput>;
  /** Migrates a VM without losing state, by default to its backup. @throws `unavailable`. */
  migrate(name: string, to?: string): Promise<void>;
  /** Forces the backup to resume from the last checkpoint. @throws `unavailable`. */
  failOver(name: string): Promise<void>;
  /**
   * Presses the VM's power button, and ends it once it is off. Its name, disk and settings stay.
   * @param force ends the VM immediately.
   * @throws `timeout` if it still runs after a minute.
   */
  stop(name: string, force?: boolean): Promise<void>;
  /**
   * Boots a stopped, crashed or lost VM from its newest disk, with its settings and MAC address.
   * @param force boots even if a node that does not answer may have its memory or a newer disk.
   * @throws `already_exists` if it runs; `unavailable`.
   */
  start(name: string, force?: boolean): Promise<void>;
  /** Deletes a stopped VM's disks and settings on all nodes. @throws `conflict`, `unavailable`. */
  remove(name: string): Promise<void>;
}

/** The capability token of {@linkcode VirtualMachines}. */
export const virtualMachines: Capability<VirtualMachines> = capability("vm");
