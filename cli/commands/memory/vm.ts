/** `mycnet vm`: virtual machines that fail over to a backup node. */
import prettyBytes from "pretty-bytes";
import { resolve } from "node:path";
import { codeOf, MycnetError, type VmOptions, type VmStatus } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { type Cell, exitCodes, type Output, printable } from "../../output.ts";
import { ProgressLine } from "../cp/progress.ts";

/** The polling interval, in ms. */
const pollIntervalMs = 200;
/** The timeout for copying a disk, in ms. */
const copyTimeoutMs = 86_400_000;
/** How long to wait for a silent primary before the status is shown without it, in ms. */
const silenceMs = 10_000;
/** How long `no_quorum` is tolerated once the command's work is done, in ms. */
const electionMs = 60_000;

const text = (
  value: string,
  description: string,
) => ({ type: "string", value, description } as const);
const options = {
  image: text("FILE", "run: the disk image, raw or qcow2. It is copied."),
  memory: text("SIZE", "run: the memory size, such as 512M. Default: 1G."),
  cpus: text("N", "run: the number of virtual CPUs. Default: 1."),
  backup: text("ID", "run: the preferred backup node."),
  bridge: text("NAME", "run: the network bridge to join. Connections then survive a failover."),
  publish: {
    ...text("PORTS", "run: forward [address:]port:guestPort, when there is no bridge."),
    multiple: true,
  },
  interval: text("TIME", "run: a fixed time between checkpoints. Default: whenever output waits."),
  kernel: text("FILE", "run: a Linux kernel to boot. Every node needs it at this path."),
  initrd: text("FILE", "run: the initial RAM disk. Every node needs it at this path."),
  append: text("TEXT", "run: the kernel command line."),
  to: text("ID", "migrate: the target node. Default: the backup."),
  follow: { type: "boolean", short: "f", description: "console: keep printing new output." },
  force: {
    type: "boolean",
    description: "stop: power off without a guest shutdown. start: use the newest reachable disk.",
  },
  yes: { type: "boolean", short: "y", description: "remove: confirm the deletion." },
  ...adminOptions,
} as const;

type Context = CommandContext<typeof options> & {
  readonly client: AdminClient;
  readonly name: string;
};

const operations: Readonly<Record<string, (context: Context) => Promise<number>>> = {
  run,
  list,
  status: async (context) => show(context.out, await statusOf(context)),
  console: printConsole,
  migrate: (context) => move(context, "migrate"),
  failover: (context) => move(context, "failover"),
  stop,
  start,
  remove,
};

export const vm: Command = defineCommand({
  summary: "Run virtual machines that fail over to a backup node.",
  usage: [
    "vm",
    "vm run <name> --image FILE [options]",
    "vm list",
    "vm status|console|migrate|failover|stop|start <name> [options]",
    "vm remove <name> --yes",
  ],
  examples: ["vm run shop --image disk.qcow2 --memory 1G --backup node-b"],
  details:
    "`run` starts the VM on the connected node, and waits until it has a backup or none is available.\n" +
    "`migrate` moves it live, without losing state. `failover` resumes it on the backup from the last\n" +
    "checkpoint, without contacting the primary. `stop` shuts it down, and keeps its disk.\n" +
    "`start` boots a stopped, crashed or lost VM from its newest disk. `remove` deletes its disks.\n\n" +
    "The nodes need the `vm` plugin and QEMU. Exits with 1 if the VM that is shown is not running.",
  options,
  async run(context) {
    const [operation = "list", name = ""] = context.positionals;
    const actsOnNode = !["list", "status", "console"].includes(operation);
    const client = await AdminClient.open(context, { actsOnNode });
    try {
      return await operations[operation]({ ...context, client, name });
    } catch (error) {
      const isServed = codeOf(error) !== "not_found" ||
        await client.call("GET /api/v1/vms").catch(codeOf) !== "not_found";
      throw isServed
        ? error
        : new MycnetError("plugin_missing", "virtual machines are not enabled on this node", {
          remedy:
            'Add "vm": {} to mycnet.plugins on every node that should run a VM or be a backup.',
        });
    }
  },
});

const statusOf = ({ client, name }: Context) =>
  client.call("GET /api/v1/vms/:name", { params: { name } });

async function run(context: Context): Promise<number> {
  const { io, out, name, options } = context;
  const { memory, backup, bridge, publish, interval, append } = options;
  const [image, kernel, initrd] = [options.image, options.kernel, options.initrd]
    .map((it) => it && resolve(io.cwd, it));
  const cpus = options.cpus === undefined ? undefined : Number(options.cpus);
  const wanted = {
    name,
    image,
    kernel,
    initrd,
    append,
    memory,
    cpus,
    interval,
    bridge,
    publish,
    backup,
  };
  const started = context.client.call("POST /api/v1/vms", {
    body: wanted satisfies VmOptions,
    limitMs: copyTimeoutMs,
  });
  const status = await watch(context, started, hasSoughtBackup);
  if (backup !== undefined && status.backup !== backup) {
    out.note(
      `${backup} could not become the backup. \`mycnet vm migrate --to ${backup}\` shows why.`,
    );
  }
  return show(out, status);
}

async function start(context: Context): Promise<number> {
  const { client, out, name, options: { force } } = context;
  const input = { params: { name }, body: { force }, limitMs: copyTimeoutMs };
  const started = client.call("POST /api/v1/vms/:name/start", input);
  return show(out, await watch(context, started, hasSoughtBackup));
}

function hasSoughtBackup({ backup, replication }: VmStatus): boolean {
  return (backup ?? replication?.problem) !== undefined;
}

async function remove(context: Context): Promise<number> {
  const { client, out, name } = context;
  await confirm(context, `Delete the disks of "${name}" permanently`);
  await client.call("POST /api/v1/vms/:name/remove", { params: { name }, limitMs: copyTimeoutMs });
  if (out.json) out.value({ name });
  else out.line(printable(`Removed ${name} and its disks.`));
  return exitCodes.ok;
}

async function move(context: Context, how: "migrate" | "failover"): Promise<number> {
  const { client, name, options: { to } } = context;
  const input = { params: { name }, limitMs: copyTimeoutMs };
  const moved = how === "migrate"
    ? client.call("POST /api/v1/vms/:name/migrate", { ...input, body: { to } })
    : client.call("POST /api/v1/vms/:name/failover", input);
  return show(context.out, await watch(context, moved, (it) => it.guest !== undefined));
}

/** Shows the backup's sync progress until the work is done and the VM has settled. */
async function watch(
  context: Context,
  work: Promise<void>,
  isSettled: (status: VmStatus) => boolean,
): Promise<VmStatus> {
  const { io, out, runtime: { host }, signal } = context;
  using progress = new ProgressLine(io, host, !out.json);
  progress.note("preparing");
  let isDone = false;
  void Promise.allSettled([work]).then(() => isDone = true);
  for (let heardAt = host.now();; await host.sleep(pollIntervalMs, signal)) {
    const wasDone = isDone;
    if (wasDone) await work;
    const status = await statusOf(context).catch((error) => {
      const mayPass = codeOf(error) === "no_quorum" && host.now() - heardAt < electionMs;
      if (wasDone && !mayPass) throw error;
      return undefined;
    });
    if (!wasDone || status?.guest !== undefined) heardAt = host.now();
    if (status === undefined) continue;
    if (wasDone && (isSettled(status) || host.now() - heardAt > silenceMs)) return status;
    progress.note(syncProgressOf(status) ?? "preparing");
  }
}

async function stop(context: Context): Promise<number> {
  const { out, name, options: { force } } = context;
  const { primary, guest } = await statusOf(context);
  await context.client.call("POST /api/v1/vms/:name/stop", {
    params: { name },
    body: { force },
    limitMs: copyTimeoutMs,
  });
  const disk = guest?.disk;
  const left = disk ? ` Its disk is ${disk} on ${primary}.` : "";
  if (out.json) out.value({ name, node: primary, disk });
  else out.line(printable(`Stopped ${name}.${left} \`mycnet vm start ${name}\` boots it again.`));
  return exitCodes.ok;
}

async function printConsole(context: Context): Promise<number> {
  const { client, io, out, name, options: { follow }, runtime: { host }, signal } = context;
  const decoder = new TextDecoder();
  for (let next = 0; !io.stdout.broken; await host.sleep(pollIntervalMs, signal)) {
    const answer = await client.request("GET /api/v1/vms/:name/console", {
      params: { name },
      query: { offset: next },
    }).catch((error) => {
      // Other errors may come from a failover, and are transient.
      const isFinal = ["not_found", "node_unreachable", "unauthenticated"].includes(
        codeOf(error) ?? "",
      );
      if (!follow || isFinal) throw error;
    });
    if (answer === undefined) continue;
    const offset = Number(answer.headers.get("console-offset"));
    const bytes = await answer.bytes();
    const text = decoder.decode(bytes, { stream: true });
    if (next > 0 && offset > next) out.note(`Skipped ${offset - next} bytes of console output.`);
    next = offset + bytes.length;
    // A guest must not send control sequences to the terminal.
    if (!out.json) io.stdout.write(text.replaceAll("\r", "").split("\n").map(printable).join("\n"));
    else if (text !== "" || !follow) out.value({ offset, text });
    if (!follow) break;
  }
  return exitCodes.ok;
}

async function list({ client, out }: Context): Promise<number> {
  const { vms } = await client.call("GET /api/v1/vms");
  if (out.json) out.value({ vms });
  else if (vms.length === 0) {
    out.line("There are no virtual machines. Start one with `mycnet vm run`.");
  } else table(out, vms);
  return exitCodes.ok;
}

function show(out: Output, status: VmStatus): number {
  const { guest, replication: it } = status;
  if (out.json) out.value(status);
  else {
    table(out, [status]);
    const lines = [
      it && `Checkpoints: ${Math.round(it.checkpointsPerSecond)} a second, pauses ` +
        `${it.pauseMs.p50.toFixed(1)} ms (p99 ${it.pauseMs.p99.toFixed(1)}), ` +
        `lag ${Math.round(it.lagMs)} ms, ${prettyBytes(it.channel?.wireBytes ?? 0)} sent`,
      guest?.disk && `Disk: ${guest.disk}`,
      it?.problem && `It has no backup: ${it.problem}`,
      ...guest?.notes ?? [explainAbsence(status)],
    ];
    for (const line of lines) if (line) out.line(printable(line));
  }
  return guest?.state === "running" ? exitCodes.ok : exitCodes.failed;
}

function explainAbsence({ name, primary, inactive }: VmStatus): string {
  if (inactive !== undefined) return `\`mycnet vm start ${name}\` boots it from its disk.`;
  return `${primary} does not respond, or no longer runs this VM.`;
}

function table(out: Output, vms: readonly VmStatus[]): void {
  const rows = vms.map((it): Cell[] => [
    it.name,
    [it.guest?.state === "running" ? "green" : "red", it.guest?.state ?? it.inactive ?? "unknown"],
    `${it.memoryBytes / 2 ** 20}M`,
    it.primary,
    it.backup ?? ["yellow", syncProgressOf(it) ?? "none"],
  ]);
  out.table(["NAME", "STATE", "MEMORY", "PRIMARY", "BACKUP"], rows);
}

function syncProgressOf({ backup, replication }: VmStatus): string | undefined {
  const channel = replication?.channel;
  if (channel === undefined || channel.node === backup) return undefined;
  return `syncing ${channel.node}, ${Math.floor(100 * channel.filled)}%`;
}
