/**
 * A machine's virtual hardware. It is chosen once, from the options and the first node's
 * capabilities. Every backup must build exactly the same, because saved device state fits no other
 * hardware.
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
  id: z.string().regex(/^[0-9a-f]{10}$/),
  memory: memoryBytes,
  diskBytes: z.int().min(0).multipleOf(pageBytes),
  kernel: bootFile.optional(),
  initrd: bootFile.optional(),
  network: z.enum(["tap", "user"]),
  accelerator: z.enum(["kvm", "tcg"]),
  platform: z.string(),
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
  const { host, linux, config } = environment;
  const { kernel, initrd, bridge } = options;
  // Without these CPU flags, /dev/kvm may exist but cannot boot an ordinary kernel.
  const hasKvm = /\b(vmx|svm)\b/.test(linux.proc("cpuinfo")) && linux.mayOpen("/dev/kvm");
  const accelerator = config.accelerator ?? (hasKvm ? "kvm" : "tcg");
  return checked(hardwareSchema, {
    ...options,
    id: host.id().slice(0, 10),
    diskBytes: Math.ceil(imageBytes / pageBytes) * pageBytes,
    kernel: kernel && { path: kernel, sha256: await digest(environment, "kernel", kernel) },
    initrd: initrd && { path: initrd, sha256: await digest(environment, "initrd", initrd) },
    network: bridge !== undefined && mayMakeTaps(linux) ? "tap" : "user",
    accelerator,
    platform: await platformOf(environment, accelerator),
  });
}

/** @throws if this node cannot take over a machine with this hardware. */
export async function checkFits(environment: VmEnvironment, hardware: Hardware): Promise<void> {
  const unfit = (why: string) => new MycnetError("unavailable", `"${hardware.name}" ${why}`);
  const platform = await platformOf(environment, hardware.accelerator);
  if (platform !== hardware.platform) {
    throw unfit(`requires ${hardware.platform}, but this node has ${platform}`);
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

/** Describes the QEMU version and CPU model, which must match between primary and backup. */
async function platformOf(
  environment: VmEnvironment,
  accelerator: Hardware["accelerator"],
): Promise<string> {
  const qemu = `QEMU ${
    /\d+\.\d+/.exec(await tool(environment, environment.config.qemu, "-version"))?.[0]
  }`;
  if (accelerator === "tcg") return qemu;
  return `${qemu} on ${/^model name\s*: (.*)/m.exec(environment.linux.proc("cpuinfo"))?.[1]}`;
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
