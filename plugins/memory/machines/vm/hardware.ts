/**
 * A machine's virtual hardware. It is chosen at its start, from the options and that node's
 * capabilities. Every backup must build exactly the same, because saved device state fits no other
 * hardware. A newer QEMU does that, given the versioned machine type.
 */
import { createHash } from "node:crypto";
import { resolve } from "node:path";
import { pageBytes } from "@mycnet/protocols/pages";
import { z } from "zod";
import { duration, formatIssues, type Host, MycnetError, textOf } from "../../../../core/mod.ts";
import type { Linux } from "./linux.ts";
import { mayMakeTaps } from "./tap.ts";

/** The environment shared by all machines of a node. */
export interface VmEnvironment {
  readonly host: Host;
  readonly linux: Linux;
  /** The base of relative paths. */
  readonly baseDir: string;
  /** The folder of disk files. */
  readonly folder: string;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
  readonly config: {
    readonly qemu: string;
    readonly accelerator?: "kvm" | "tcg" | undefined;
    readonly ptrace: boolean;
  };
}

const guestId = z.string().regex(/^[0-9a-f]{10}$/);
const mebibyte = 2 ** 20;
const memoryBytes = z.int().min(16 * mebibyte, "must be at least 16M").multipleOf(mebibyte);
const isPort = (text: string) => Number(text) >= 1 && Number(text) <= 65_535;
/**
 * Validated strictly, because these also come from other nodes and go into paths and QEMU's
 * options.
 */
const shared = {
  name: z.string().regex(/^\w[\w-]{0,62}$/, "must be 1 to 63 letters, digits, - and _"),
  append: z.string().max(2047).optional(),
  cpus: z.int().min(1).max(255).default(1),
  interval: duration("25ms", { minMs: 2, maxMs: 10_000 }),
  bridge: z.string().regex(/^[\w.-]{1,15}$/, "must be a network interface name").optional(),
  publish: z.array(
    z.string().refine(
      (it) => /^(?:\d+(?:\.\d+){3}:)?(\d+):(\d+)$/.exec(it)?.slice(1).every(isPort),
      "must be [address:]port:guestPort, such as 8080:80",
    ),
  ).max(64).default([]),
};
const path = z.string().min(1).max(4096);

/** See `VmOptions`. */
export const optionsSchema = z.strictObject({
  ...shared,
  image: path.optional(),
  kernel: path.optional(),
  initrd: path.optional(),
  memory: z.string().regex(/^\d{1,6}[MG]$/i, "must be a whole number with M or G, such as 512M")
    .transform((it) => parseInt(it) * mebibyte * (/G/i.test(it) ? 1024 : 1))
    .pipe(memoryBytes).prefault("1G"),
  backup: z.string().optional(),
})
  .refine((it) => it.image ?? it.kernel, {
    path: ["image"],
    message: "required unless kernel is set",
  })
  .refine((it) => it.kernel ?? !(it.initrd ?? it.append), {
    path: ["kernel"],
    message: "required when initrd or append is set",
  });

const bootFile = z.object({ path, sha256: z.string() });
/** See {@linkcode Hardware}. */
export const hardwareSchema = z.object({
  ...shared,
  /** Distinguishes the machine from earlier ones with its name. Also the end of its MAC address. */
  id: guestId,
  /** The end of its MAC address instead, if it has that of an earlier machine. */
  mac: guestId.optional(),
  /** False if `interval` is fixed. See pacer.ts. */
  onDemand: z.boolean().default(false),
  memory: memoryBytes,
  diskBytes: z.int().min(0).multipleOf(pageBytes),
  kernel: bootFile.optional(),
  initrd: bootFile.optional(),
  network: z.enum(["tap", "user"]),
  accelerator: z.enum(["kvm", "tcg"]),
  /** Where it was started: `QEMU <version>`, and under KVM ` on <CPU model>`. */
  platform: z.string(),
  /** QEMU's versioned machine type. Release 6 recorded none. */
  machine: z.string().regex(/^[\w.-]{1,63}$/).optional(),
});
/** A virtual machine's hardware, fixed at creation and identical on every backup. */
export type Hardware = z.output<typeof hardwareSchema>;

/** Parses a value. @throws `invalid_argument`, naming the field. */
export function checked<T>(schema: z.ZodType<T>, value: unknown): T {
  const { data, error } = schema.safeParse(value);
  if (error !== undefined) throw new MycnetError("invalid_argument", formatIssues(error.issues));
  return data;
}

/** Chooses the hardware of a new machine. */
export async function chooseHardware(
  environment: VmEnvironment,
  options: z.output<typeof optionsSchema>,
  imageBytes: number,
): Promise<Hardware> {
  const { kernel, initrd } = options;
  return await fitToNode(environment, {
    ...options,
    id: environment.host.id().slice(0, 10),
    diskBytes: Math.ceil(imageBytes / pageBytes) * pageBytes,
    kernel: kernel === undefined ? undefined : { path: kernel },
    initrd: initrd === undefined ? undefined : { path: initrd },
  });
}

/** The part of the hardware that does not depend on the node. */
interface Settings extends Pick<Hardware, keyof typeof shared | "id" | "memory" | "diskBytes"> {
  readonly kernel?: { readonly path: string } | undefined;
  readonly initrd?: { readonly path: string } | undefined;
}

/** Completes the settings of a machine that is about to boot on this node. */
export async function fitToNode(environment: VmEnvironment, settings: Settings): Promise<Hardware> {
  const { linux, config } = environment;
  const { kernel, initrd, bridge } = settings;
  // Without these CPU flags, /dev/kvm may exist but cannot boot an ordinary kernel.
  const hasKvm = /\b(vmx|svm)\b/.test(linux.proc("cpuinfo")) && linux.mayOpen("/dev/kvm");
  const accelerator = config.accelerator ?? (hasKvm ? "kvm" : "tcg");
  const machineTypes = await tool(environment, config.qemu, "-machine", "help");
  return checked(hardwareSchema, {
    ...settings,
    kernel: kernel && { ...kernel, sha256: await digest(environment, "kernel", kernel.path) },
    initrd: initrd && { ...initrd, sha256: await digest(environment, "initrd", initrd.path) },
    network: bridge !== undefined && mayMakeTaps(linux) ? "tap" : "user",
    accelerator,
    platform: platformOf(environment, accelerator, await qemuVersion(environment)),
    machine: /^pc .*\(alias of (\S+)\)/m.exec(machineTypes)?.[1],
  });
}

/** Returns the major and minor version of the QEMU that is installed now. */
export async function qemuVersion(environment: VmEnvironment): Promise<string> {
  return versionIn(await tool(environment, environment.config.qemu, "-version"));
}

/** Returns the machine type with which a version of QEMU builds this hardware. */
export function machineTypeOf({ machine, platform }: Hardware, version: string): string {
  const first = versionIn(platform);
  return machine ?? (version === first ? "pc" : `pc-i440fx-${first}`);
}

/**
 * Returns the error for a QEMU that is older than the one that runs a guest. Even if it loads one
 * checkpoint, it may lack the device state or the CPU features of the next.
 */
export function olderQemuError(name: string, needed: string, found: string): Error | undefined {
  if (found.localeCompare(needed, "en", { numeric: true }) >= 0) return undefined;
  const message = `"${name}" needs QEMU ${needed} or newer, but this node has ${found}: upgrade it`;
  return new MycnetError("unavailable", message);
}

/** @throws if this node, with this version of QEMU, cannot take over a machine. */
export async function checkFits(
  environment: VmEnvironment,
  hardware: Hardware,
  version: string,
): Promise<void> {
  const { name, accelerator, platform } = hardware;
  const unfit = (why: string) => new MycnetError("unavailable", `"${name}" ${why}`);
  const first = versionIn(platform);
  const tooOld = olderQemuError(name, first, version);
  if (tooOld !== undefined) throw tooOld;
  if (platformOf(environment, accelerator, first) !== platform) {
    throw unfit(`requires ${platform}, but this node's CPU is ${cpuModel(environment)}`);
  }
  if (hardware.network === "tap" && !mayMakeTaps(environment.linux)) {
    throw unfit("needs a tap device, which requires CAP_NET_ADMIN and /dev/net/tun");
  }
  for (const field of ["kernel", "initrd"] as const) {
    const file = hardware[field];
    if (file === undefined || await digest(environment, field, file.path) === file.sha256) continue;
    throw unfit(`was started with a different ${file.path}: copy the file from its primary`);
  }
}

/** Warnings about a machine's hardware, for its status. */
export function warningsOf({ network, bridge, publish, accelerator }: Hardware): string[] {
  return [
    network === "user" && bridge !== undefined &&
    `Not attached to ${bridge}: a tap device requires CAP_NET_ADMIN and access to /dev/net/tun.`,
    network === "user" &&
    "Uses QEMU user networking, so connections break on migration or failover. Use a bridge " +
      "to keep them.",
    network === "tap" && publish.length > 0 &&
    "No ports are published, because the machine is on a bridge.",
    accelerator === "tcg" && "CPUs are emulated, which is slower than KVM.",
  ].filter((it) => it !== false);
}

/** Runs one of QEMU's programs and returns its standard output. */
export async function tool(
  environment: VmEnvironment,
  program: string,
  ...args: string[]
): Promise<string> {
  const { baseDir: cwd, signal } = environment;
  let output: Deno.CommandOutput;
  try {
    output = await new Deno.Command(program, { args, cwd, signal }).output();
  } catch (error) {
    throw new MycnetError("unavailable", `cannot run ${program}: ${textOf(error)}`, {
      remedy: "Install QEMU (on Debian: qemu-system-x86 and qemu-utils), and pass --allow-run.",
    });
  }
  if (output.success) return new TextDecoder().decode(output.stdout);
  throw new MycnetError("invalid_argument", new TextDecoder().decode(output.stderr).trim());
}

function platformOf(
  environment: VmEnvironment,
  accelerator: Hardware["accelerator"],
  version: string,
): string {
  return accelerator === "tcg" ? `QEMU ${version}` : `QEMU ${version} on ${cpuModel(environment)}`;
}

function cpuModel({ linux }: VmEnvironment): string | undefined {
  return /^model name\s*: (.*)/m.exec(linux.proc("cpuinfo"))?.[1];
}

function versionIn(text: string): string {
  return /\d+\.\d+/.exec(text)?.[0] ?? "0.0";
}

async function digest({ baseDir }: VmEnvironment, field: string, named: string): Promise<string> {
  const path = resolve(baseDir, named);
  const hash = createHash("sha256");
  try {
    if (!(await Deno.stat(path)).isFile) throw new Error(`${path} is not a file`);
    for await (const chunk of (await Deno.open(path)).readable) hash.update(chunk);
  } catch (error) {
    throw new MycnetError("invalid_argument", `${field}: ${textOf(error)}`);
  }
  return hash.digest("hex");
}
