/**
 * A machine for daemons that expect to own one, such as dockerd and the kubelet.
 *
 * It has its own network, mount, process, IPC, host name and cgroup namespaces. The folders that
 * such daemons write to are private, `/proc/sys` is read-only apart from the network's settings, and
 * no packet can leave. Its first process ends with its standard input, and the kernel then ends all
 * others and drops every mount. So not even a killed test leaves a daemon behind.
 */
import { Child, outputOf, tempFolder } from "../processes.ts";
import { Cgroups } from "./cgroups.ts";
import { paths, sandboxPath } from "./programs.ts";

const namespaces = ["--mount", "--net", "--pid", "--ipc", "--uts", "--cgroup"];
/** The limit for one command, such as a build or a rollout on a busy machine, in ms. */
const commandMs = 600_000;

/** Runs as the first process, in the sandbox's folder. */
const setupScript = `
hostname sandbox
ip link set lo up
mkdir etc etc.work home
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etc.work" /etc
rm -rf /etc/resolv.conf /etc/hosts /etc/docker /etc/containerd /etc/cni
echo "nameserver 192.0.2.254" > /etc/resolv.conf
echo "127.0.0.1 localhost sandbox" > /etc/hosts
for folder in /var/lib /var/log /opt /usr/libexec /lib/modules; do
  [ -d $folder ] || continue
  mkdir -p private$folder
  mount --bind private$folder $folder
done
mount -t tmpfs tmpfs /run

hierarchies=$(cut -d: -f2 /proc/self/cgroup)
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
for controllers in $hierarchies; do
  folder=/sys/fs/cgroup/\${controllers#name=}
  mkdir $folder
  case $controllers in name=*) controllers=none,$controllers ;; esac
  mount -t cgroup -o $controllers cgroup $folder
done

mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
test ! -w /proc/sys/kernel/panic
mount --make-rshared /
echo ready
exec ${paths.tini} -- cat
`;

/** Options of {@linkcode Sandbox.start}. */
export interface SandboxOptions {
  /** Also gives it a user namespace, in which the kubelet does without the kernel's settings. */
  readonly hasOwnUsers?: boolean;
  /** The last part of its addresses. Default: 1. */
  readonly number?: number;
}

/** What a command has printed, and its exit code. */
export interface Outcome {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

/** The sandbox. Use with `await using`. */
export class Sandbox implements AsyncDisposable {
  /** The home and working folder of its commands. The path is the same outside. */
  readonly home: string;
  readonly ipv4: string;
  readonly ipv6: string;
  readonly #owned: AsyncDisposableStack;
  readonly #cgroups: Cgroups;
  /** The id of its first process, as seen from outside. */
  readonly #pid: number;
  readonly #hasOwnUsers: boolean;

  private constructor(
    owned: AsyncDisposableStack,
    cgroups: Cgroups,
    folder: string,
    pid: number,
    { hasOwnUsers = false, number = 1 }: SandboxOptions,
  ) {
    this.#owned = owned;
    this.#cgroups = cgroups;
    this.#pid = pid;
    this.#hasOwnUsers = hasOwnUsers;
    this.home = `${folder}/home`;
    this.ipv4 = `192.0.2.${number}`;
    this.ipv6 = `2001:db8::${number}`;
  }

  static async start(options: SandboxOptions = {}): Promise<Sandbox> {
    await using owned = new AsyncDisposableStack();
    const { path } = owned.use(await tempFolder());
    const cgroups = owned.use(await Cgroups.create());
    const unshare = ["unshare", ...namespaces, "--kill-child", "--mount-proc"];
    const setup = [...unshare, "sh", "-ec", setupScript];
    const awaitUsers = ["unshare", "--user", "sh", "-c", 'echo unmapped; read _; exec "$@"', "sh"];
    const [program, ...args] = cgroups.around([...options.hasOwnUsers ? awaitUsers : [], ...setup]);
    const parent = owned.use(new Child(program, args, { cwd: path, env: { PATH: sandboxPath } }));
    // Unlike a kill, this waits until the kernel has ended every process of the sandbox.
    owned.defer(async () => void await parent.stop());
    if (options.hasOwnUsers) await mapUsers(parent);
    await parent.line("that the sandbox is ready", (it) => it === "ready" || undefined);
    const pid = Number(await Deno.readTextFile(`/proc/${parent.pid}/task/${parent.pid}/children`));

    const sandbox = new Sandbox(owned.move(), cgroups, path, pid, options);
    try {
      await sandbox.run("ip link add eth0 type veth peer name nowhere && ip link set nowhere up");
      await sandbox.#configureNetwork();
    } catch (error) {
      await sandbox[Symbol.asyncDispose]();
      throw error;
    }
    return sandbox;
  }

  /** Puts both sandboxes on one network. Call it before their daemons start. */
  async connect(other: Sandbox): Promise<void> {
    await this.run("ip link delete eth0");
    await other.run("ip link delete eth0");
    const link = `ip link add eth0 type veth peer name eth0 netns ${other.#pid}`;
    const args = [`--target=${this.#pid}`, "--net", ...link.split(" ")];
    await outputOf(new Child("nsenter", args, { env: { PATH: sandboxPath } }));
    await this.#configureNetwork();
    await other.#configureNetwork();
  }

  /** Runs a shell script to its end. */
  async attempt(script: string, cwd: string = this.home): Promise<Outcome> {
    const shell = ["timeout", `${commandMs / 1000}`, "bash", "-e", "-o", "pipefail", "-c", script];
    const [program, ...args] = this.#inside(shell, cwd);
    const { code, stdout, stderr } = await new Deno.Command(program, { args }).output();
    const decoder = new TextDecoder();
    return { code, stdout: decoder.decode(stdout).trim(), stderr: decoder.decode(stderr).trim() };
  }

  /** Runs a shell script that must succeed, and returns its standard output. */
  async run(script: string, cwd?: string): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(script, cwd);
    if (code === 0) return stdout;
    throw new Error(`Exit code ${code} from: ${script}\n${stdout.slice(-4000)}\n${stderr}`);
  }

  /** Starts a program that exits when its standard input ends. Call `stop` on it. */
  spawn(command: readonly string[]): Child {
    const [program, ...args] = this.#inside(command, this.home);
    return new Child(program, args);
  }

  /** Starts a daemon that logs to `/var/log/<program>.log`, and returns its id in the sandbox. */
  async startDaemon(program: string, flags: readonly string[] = []): Promise<number> {
    const log = `/var/log/${program}.log`;
    const command = [program, ...flags].join(" ");
    return Number(await this.run(`setsid ${command} >> ${log} 2>&1 < /dev/null & echo $!`));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#owned.disposeAsync();
  }

  /** Daemons want a default route. Nothing has the address of its gateway. */
  async #configureNetwork(): Promise<void> {
    await this.run(`
      ip link set eth0 up
      ip address add ${this.ipv4}/24 dev eth0
      ip address add ${this.ipv6}/64 dev eth0 nodad
      ip route add default via 192.0.2.254
      ip -6 route add default via 2001:db8::254`);
  }

  #inside(command: readonly string[], cwd: string): string[] {
    const entered = [...this.#hasOwnUsers ? ["--user"] : [], ...namespaces];
    const nsenter = ["nsenter", `--target=${this.#pid}`, ...entered, `--wdns=${cwd}`];
    const variables = [`PATH=${sandboxPath}`, `HOME=${this.home}`, "NO_COLOR=1"];
    const quiet = ["DENO_NO_UPDATE_CHECK=1", "NPM_CONFIG_UPDATE_NOTIFIER=false"];
    return this.#cgroups.around([...nsenter, "env", "-i", ...variables, ...quiet, ...command]);
  }
}

/** Gives a new user namespace the same users as the machine, and lets its process go on. */
async function mapUsers(process: Child): Promise<void> {
  await process.line("its user namespace", (it) => it === "unmapped" || undefined);
  for (const file of ["gid_map", "uid_map"]) {
    await Deno.writeTextFile(`/proc/${process.pid}/${file}`, "0 0 65536");
  }
  await process.type("");
}
