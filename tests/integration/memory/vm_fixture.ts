/** Three full nodes as processes, a real guest, and ways to watch it from outside. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { cli, type CliResult, FakeIo } from "../../../cli/fakes.ts";
import type { VmStatus } from "../../../core/contracts/vm.ts";
import {
  ask,
  type Declared,
  running,
  type RunningProcess,
  TestCluster,
} from "../../harness/cluster.ts";
import { Child, nodeArguments, rootPath, taskPermissions } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

/** The limit for waits on a guest, whose CPU is emulated. */
export const guestWait = { timeoutMs: 240_000 };
/** What the guest's disk boots its kernel with. */
const kernelLine =
  "console=ttyS0 quiet tsc=unstable mitigations=off no_timer_check cryptomgr.notests";
const ids = ["a", "b", "c"];

/** What is wanted and missing here, or undefined if nothing is. */
function guestsMissing(): string | undefined {
  if (Deno.build.target !== "x86_64-unknown-linux-gnu") return "guests need Linux on x86-64";
  const folders = Deno.env.get("PATH")!.split(":");
  const program = ["qemu-system-x86_64", "qemu-img", "syslinux", "mcopy", "apt-get"]
    .find((it) => !folders.some((folder) => existsSync(`${folder}/${it}`)));
  return program && `no ${program}: apt-get install qemu-system-x86 qemu-utils syslinux mtools`;
}

/** A test that needs QEMU, and perhaps something else that is `lacking` here. */
export function guestTest(name: string, fn: Deno.TestDefinition["fn"], lacking?: string): void {
  const missing = guestsMissing() ?? lacking;
  if (missing !== undefined) console.error(`"${name}" cannot run here: ${missing}`);
  const ignore = missing !== undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";
  Deno.test({ name, ignore, fn });
}

/** A step that the next ones build on: if it fails, they would only wait in vain. */
export async function step(
  t: Deno.TestContext,
  name: string,
  fn: () => Promise<void>,
): Promise<void> {
  assert.ok(await t.step(name, fn), name);
}

/** Runs a program to its end, and gives what it printed. */
export async function run(program: string, ...args: string[]): Promise<string> {
  const { success, stdout, stderr } = await new Deno.Command(program, { args }).output();
  const [out, err] = [stdout, stderr].map((it) => new TextDecoder().decode(it));
  assert.ok(success, `${program} ${args.join(" ")}:\n${out}${err}`);
  return out;
}

/** The folder that make_guest.sh has filled, now or in an earlier run. */
export async function guestFolder(): Promise<string> {
  const script = `${rootPath}tests/integration/memory/make_guest.sh`;
  const version = createHash("sha1").update(await Deno.readFile(script)).digest("hex");
  const folder = `${Deno.env.get("DENO_DIR") ?? `${homedir()}/.cache`}/mycnet-guest-${version}`;
  if (existsSync(folder)) return folder;
  // Each build has its own folder, and the first one to finish is kept.
  const aside = `${folder}.${crypto.randomUUID()}`;
  await run("sh", script, aside);
  await Deno.rename(aside, folder).catch(() => Deno.remove(aside, { recursive: true }));
  return folder;
}

/** The options, of `vm run` and of QEMU alike, that boot the guest without its disk's loader. */
export async function kernelOptions(): Promise<string[]> {
  const folder = await guestFolder();
  return ["--kernel", `${folder}/vmlinuz`, "--initrd", `${folder}/initrd`, "--append", kernelLine];
}

/** Returns the command that runs Deno in a network namespace, where the bridge br0 leads to guests. */
export async function commandBesideBridge(...args: string[]): Promise<[string, ...string[]]> {
  await guestFolder(); // There is no way to Debian from inside.
  const script = [
    "ip link set lo up",
    "ip link add br0 address 02:00:00:00:00:01 up type bridge",
    "ip address add 10.0.2.2/24 dev br0",
    // As a real bridge has: without it, it would lose its carrier with each tap.
    "ip link add uplink master br0 mtu 9000 up type veth peer name switch",
    "ip link set switch up",
    'exec "$@"',
  ].join(" && ");
  return ["unshare", "--net", "sh", "-c", script, "sh", Deno.execPath(), ...args];
}

/** Runs that command, and returns its output. */
export async function besideBridge(...args: string[]): Promise<string> {
  return await run(...await commandBesideBridge(...args));
}

/** The nodes a, b and c, whose machine is called web. */
export class Lab implements AsyncDisposable {
  /** Those that answer. */
  readonly nodes = new Map<string, RunningProcess>();
  readonly #stack = new AsyncDisposableStack();
  #cluster!: TestCluster;
  #mayMakeTaps = true;
  #root = rootPath;

  static async start(
    { plugins = {}, mayMakeTaps = true, silenceTimeout = "2m", root = rootPath }: {
      readonly plugins?: Readonly<Record<string, Declared["plugins"]>>;
      readonly mayMakeTaps?: boolean;
      /** By default so long that a busy machine causes no failover. */
      readonly silenceTimeout?: string;
      /** The folder of the code that the nodes run. */
      readonly root?: string;
    } = {},
  ): Promise<Lab> {
    await using undo = new AsyncDisposableStack();
    const lab = undo.use(new Lab());
    lab.#mayMakeTaps = mayMakeTaps;
    lab.#root = root;
    lab.#cluster = lab.#stack.use(
      await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" }))),
    );
    for (const id of ids) {
      const vm = { accelerator: "tcg" }; // A KVM within a virtual machine may boot nothing.
      const usual = { "greeter": false as const, "memory-exchange": { silenceTimeout }, vm };
      await lab.#cluster.declare(id, ids, { plugins: { ...usual, ...plugins[id] } });
      await lab.start(id);
    }
    await lab.agreed();
    undo.move();
    return lab;
  }

  get folder(): string {
    return this.#cluster.folder;
  }

  async start(id: string, root: string = this.#root): Promise<void> {
    const child = new Child("setpriv", [
      ...this.#mayMakeTaps || Deno.uid() !== 0
        ? []
        : ["--bounding-set=-net_admin,-sys_admin,-sys_ptrace"],
      ...[Deno.execPath(), "run", "--quiet", "--no-prompt", ...taskPermissions("node")],
      ...["--allow-run", "--allow-ffi", `${root}mod.ts`, ...nodeArguments],
      ...["--config", this.#cluster.configPath(id)],
    ]);
    this.nodes.set(id, this.#stack.use(await running(child, this.#cluster.stateDir)));
  }

  /** A node that is asked no more. */
  take(id: string): RunningProcess {
    const node = this.nodes.get(id)!;
    this.nodes.delete(id);
    return node;
  }

  /** Waits until the cluster could decide without one of its nodes. */
  async agreed(): Promise<void> {
    await waitFor("three voters", () => this.#get("/coordination"), (it) => it.spare === 1);
  }

  /** `mycnet vm`. */
  vm(...args: string[]): Promise<CliResult> {
    return this.mycnet("vm", ...args);
  }

  mycnet(...args: string[]): Promise<CliResult> {
    const [{ admin, token }] = this.nodes.values();
    return cli([...args, "--admin", admin, `--token=${token}`], new FakeIo());
  }

  /** The same, which has to succeed; gives what it printed. */
  async does(...args: string[]): Promise<string> {
    const { code, out, err } = await this.vm(...args);
    assert.equal(code, 0, `${out}${err}${this.#logs()}`);
    return out;
  }

  /** Waits until the primary answers, and this holds. */
  status(what: string, holds: (status: VmStatus) => boolean): Promise<VmStatus> {
    const read = () => this.#get("/vms/web");
    return waitFor<VmStatus>(what, read, (it) => it.guest !== undefined && holds(it), guestWait);
  }

  /** Waits until it has a backup, and a later primary than that of an epoch. */
  backed(after = 0): Promise<VmStatus> {
    return this.status("a backup", (it) => it.epoch > after && this.nodes.has(it.backup ?? ""));
  }

  /** Waits until the guest has booted so many times. */
  async booted(times = 1): Promise<void> {
    const read = async () => (await this.vm("console", "web")).out;
    const hasBooted = (output: string) => output.split("The guest is up.").length > times;
    await waitFor("the guest to boot", read, hasBooted, guestWait);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  async #get(path: string) {
    const [node] = this.nodes.values();
    return await (await ask(node, `/api/v1${path}`)).json();
  }

  #logs(): string {
    return [...this.nodes].map(([id, it]) => `\n${id}:\n${it.child.stderr.slice(-8).join("\n")}`)
      .join("");
  }
}

/** One TCP connection to a shell of the guest. */
export class Shell implements AsyncDisposable {
  readonly lines: string[] = [];
  /** When something arrived, by `performance.now`. */
  readonly arrivals: number[] = [];
  readonly #socket: Deno.Conn;
  readonly #reading: Promise<unknown>;
  #isOpen = true;

  /** Connects, over the bridge or to a published port, and has it run a script. */
  static async run(script: string, port?: number): Promise<Shell> {
    const to = port === undefined ? { hostname: "10.0.2.15", port: 23 } : { port };
    const shell = new Shell(await waitFor("the guest's port", () => Deno.connect(to)));
    await shell.type(script);
    return shell;
  }

  /** The first line that a script prints. */
  static async answer(script: string, port?: number): Promise<string> {
    await using shell = await Shell.run(script, port);
    await shell.more(1);
    return shell.lines[0];
  }

  private constructor(socket: Deno.Conn) {
    this.#socket = socket;
    this.#reading = this.#read().catch(() => {}).then(() => this.#isOpen = false);
  }

  /** Has it run another script. */
  async type(script: string): Promise<void> {
    await this.#socket.write(new TextEncoder().encode(`${script}\n`));
  }

  /** Waits for so many further lines. */
  async more(count: number): Promise<void> {
    const wanted = this.lines.length + count;
    const isDone = (received: number) => received >= wanted || !this.#isOpen;
    await waitFor(`${wanted} lines from the guest`, () => this.lines.length, isDone, guestWait);
    assert.ok(this.lines.length >= wanted, `the connection broke after ${this.lines.at(-1)}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#socket.close();
    await this.#reading;
  }

  async #read(): Promise<void> {
    const buffer = new Uint8Array(64 * 1024);
    for (let rest = "", count; (count = await this.#socket.read(buffer)) !== null;) {
      const lines = (rest + new TextDecoder().decode(buffer.subarray(0, count))).split("\n");
      rest = lines.pop()!;
      this.lines.push(...lines);
      this.arrivals.push(performance.now());
    }
  }
}

/**
 * A script that prints a number, the time of the line before and its own, to the microsecond. A guest
 * that went back behind a line which was seen would go on with another time.
 */
export const chain = (seconds: number) =>
  'n=0; last=0; while :; do now=$EPOCHREALTIME; echo "link $n $last $now" || exit; ' +
  `n=$((n + 1)); last=$now; read -t ${seconds}; done`;

/** No line of a {@linkcode chain} is missing, repeated, or of another history. */
export function assertUnbroken(lines: readonly string[]): void {
  assert.ok(lines.length > 1);
  let last = "0";
  for (const [number, line] of lines.entries()) {
    const now = /\d+\.\d{6}$/.exec(line)?.[0];
    assert.equal(line, `link ${number} ${last} ${now}`);
    last = now!;
  }
}
