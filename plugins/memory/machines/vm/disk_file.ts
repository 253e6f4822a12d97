/**
 * A guest's files on one node.
 *
 * A disk is filled under a temporary name. Once it is complete and synced, it replaces
 * `<name>-<id>.raw`, which outlives the guest and the process. Its label, `<name>-<id>.json`, has the
 * guest's settings and says how new the disk is. A guest without a disk has only a label.
 */
import { basename, join } from "node:path";
import { z } from "zod";
import { errorFields, MycnetError, SerialQueue } from "../../../../core/mod.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import {
  entriesIn,
  folderMode,
  lstatIfExists,
  privateMode,
  readTextIfExists,
  syncFolder,
  writeFileAtomic,
} from "../../../shared/storage/state_files.ts";
import { type Hardware, hardwareSchema, tool, type VmEnvironment } from "./hardware.ts";
import type { Image } from "./image.ts";

const spareSuffix = ".spare";
/** The space that disks must leave free in their file system. */
const reserveBytes = 256 * 2 ** 20;

/** The roles of a disk within one epoch, oldest first. `stopped` is the primary's after `vm stop`. */
export const diskRoles = ["backup", "primary", "stopped"] as const;
/** See {@linkcode DiskLabel}. */
export const labelSchema = z.object({
  hardware: hardwareSchema,
  epoch: z.int(),
  role: z.enum(diskRoles),
  /** The checkpoint at which it took that role. */
  checkpoint: z.int(),
});
/** The description of a complete disk. */
export type DiskLabel = z.output<typeof labelSchema>;

/** The contents of a replica's disk: a copy of an image, zeros, or the disk that this node has. */
export type DiskSource = Image | "blank" | "kept";

/** The disk of one replica. Disposal removes it unless it was kept. */
export class DiskFile implements AsyncDisposable {
  /** Undefined if the guest has no disk. */
  path: string | undefined;
  /** True once it has its permanent name. */
  isKept = false;
  readonly #environment: VmEnvironment;
  readonly #hardware: Hardware;
  readonly #changes = new SerialQueue(16, "changes of a disk are already queued");
  #file: Deno.FsFile | undefined;

  /** @throws `overloaded` if there is no space. */
  static async open(
    environment: VmEnvironment,
    hardware: Hardware,
    source: DiskSource,
  ): Promise<DiskFile> {
    await Deno.mkdir(environment.folder, { recursive: true, mode: folderMode });
    await using undo = new AsyncDisposableStack();
    const disk = undo.use(new DiskFile(environment, hardware));
    disk.isKept = source === "kept";
    if (hardware.diskBytes > 0) await disk.#open(source);
    undo.move();
    return disk;
  }

  private constructor(environment: VmEnvironment, hardware: Hardware) {
    this.#environment = environment;
    this.#hardware = hardware;
  }

  async sync(): Promise<void> {
    await this.#file?.syncData();
  }

  /** Syncs the disk, and waits for a label that says that it is the one to boot from. */
  async flush(): Promise<void> {
    await this.#changes.idle;
    await this.sync();
  }

  /** Makes a complete disk the one that this node keeps of its guest. */
  keep(label: Omit<DiskLabel, "hardware">): Promise<void> {
    return this.#changes.take(async () => {
      // A backup does not sync its checkpoints, so its label must not become the newest before them.
      await this.sync();
      if (!this.isKept && this.path !== undefined) {
        const path = pathOf(this.#environment, this.#hardware, "raw");
        await Deno.rename(this.path, path);
        this.path = path;
      }
      this.isKept = true;
      await writeLabel(this.#environment, { ...label, hardware: this.#hardware });
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#changes.idle;
    this.#file?.close();
    if (this.path !== undefined && !this.isKept) await Deno.remove(this.path);
  }

  async #open(source: DiskSource): Promise<void> {
    const environment = this.#environment;
    if (source === "kept") this.path = pathOf(environment, this.#hardware, "raw");
    else {
      await this.#checkRoom();
      this.path = await Deno.makeTempFile({ dir: environment.folder, suffix: spareSuffix });
    }
    if (typeof source === "object") {
      const { format, path } = source;
      await tool(environment, "qemu-img", "convert", "-f", format, "-Oraw", "--", path, this.path);
    }
    this.#file = await Deno.open(this.path, { write: true });
  }

  /** Checks first: a failed attempt would fill the file system that also holds the node's state. */
  async #checkRoom(): Promise<void> {
    const { linux, folder } = this.#environment;
    const { diskBytes } = this.#hardware;
    const room = Math.max(0, linux.freeBytes(folder) - reserveBytes);
    if (diskBytes <= room) return;
    const older = pathOf(this.#environment, this.#hardware, "raw");
    const hint = await lstatIfExists(older) ? ` unless you delete the outdated disk ${older}` : "";
    throw noRoom("image", diskBytes, `${folder} can spare ${mebibytes(room)}${hint}`);
  }
}

/** True for a file that a killed process has left unfinished. */
export function isUnfinished(file: string): boolean {
  return file.endsWith(spareSuffix) || /\.json\.\w+\.tmp$/.test(file);
}

/** Returns the id of the guest to which a disk or a label belongs, if that guest has this name. */
export function guestIdOf(name: string, path: string): string | undefined {
  const match = /^(.+)-([0-9a-f]{10})\.(raw|json)$/.exec(basename(path));
  return match?.[1] === name ? match[2] : undefined;
}

/** Lists this node's disks of all guests that have had a name. Default: of any name. */
export async function labelsOf(environment: VmEnvironment, name?: string): Promise<DiskLabel[]> {
  const labels: DiskLabel[] = [];
  for (const path of (await filesOf(environment, name)).filter((it) => it.endsWith(".json"))) {
    try {
      const stored = JSON.parse(await readTextIfExists(path) ?? "");
      checkFormat("disk label", path, stored.version);
      const label = labelSchema.parse(stored);
      const disk = await lstatIfExists(pathOf(environment, label.hardware, "raw"));
      if (disk !== undefined || label.hardware.diskBytes === 0) labels.push(label);
    } catch (error) {
      environment.host.log.warn("Cannot read the label of a disk.", {
        path,
        ...errorFields(error),
      });
    }
  }
  return labels;
}

/** Syncs a stopped guest's disk, and records that no node has a newer one. */
export async function markStopped(environment: VmEnvironment, label: DiskLabel): Promise<void> {
  await using disk = await DiskFile.open(environment, label.hardware, "kept");
  await disk.keep({ ...label, role: "stopped" });
}

/** Deletes this node's disks and labels of a name, except those with a spared id. */
export async function removeDisks(
  environment: VmEnvironment,
  name: string,
  spared: readonly string[] = [],
): Promise<boolean> {
  const all = await filesOf(environment, name);
  const paths = all.filter((it) => !spared.includes(guestIdOf(name, it)!));
  for (const path of paths) await Deno.remove(path);
  return paths.length > 0;
}

async function filesOf({ folder }: VmEnvironment, name: string | undefined): Promise<string[]> {
  const paths = (await entriesIn(folder)).map((it) => join(folder, it.name));
  return name === undefined ? paths : paths.filter((it) => guestIdOf(name, it) !== undefined);
}

async function writeLabel(environment: VmEnvironment, label: DiskLabel): Promise<void> {
  const text = JSON.stringify({ version: formatVersions["disk label"], ...label });
  const path = pathOf(environment, label.hardware, "json");
  await writeFileAtomic(path, text, privateMode, environment.host.id());
  await syncFolder(environment.folder);
}

function pathOf({ folder }: VmEnvironment, { name, id }: Hardware, type: "raw" | "json"): string {
  return join(folder, `${name}-${id}.${type}`);
}

/** Formats a size for messages. */
export function mebibytes(bytes: number): string {
  return `${Math.round(bytes / 2 ** 20)} MiB`;
}

/** Returns the error for a guest that does not fit on this node. */
export function noRoom(field: string, bytes: number, there: string): MycnetError {
  return new MycnetError("overloaded", `${field}: cannot allocate ${mebibytes(bytes)}, ${there}`, {
    remedy: "Request less, free up space, or run the machine on another node.",
  });
}
