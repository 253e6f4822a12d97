/**
 * `mycnet demo`: runs a demo or, with `--role`, one of its child processes.
 *
 * Handlers for SIGINT, SIGTERM and SIGHUP are installed before any file or child exists. A child
 * ignores these signals, and exits when its standard input ends: Ctrl-C reaches every process of a
 * terminal, and a client that died of it could not account for its calls.
 */
import { errorFields, MycnetError, textOf } from "../../core/mod.ts";
import type { NodeOptions } from "../../core/node/config/options.ts";
import type { Node } from "../../core/node/node.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../command.ts";
import type { Report } from "./children.ts";
import { oneServer, runDemo, wholeRack } from "./demo.ts";
import { conclusion, progressLine, screen, type ViewState } from "./view.ts";
import { callQuotes, serveQuotes } from "./worker.ts";

/** The drills, loaded on demand. Each name is both a flag of `mycnet demo` and a role. */
const drills = {
  backup: () => import("./backup.ts"),
  disaster: () => import("./disaster.ts"),
  memory: () => import("./memory.ts"),
  network: () => import("./network.ts"),
  partition: () => import("./partition.ts"),
  queues: () => import("./queues.ts"),
  sessions: () => import("./sessions.ts"),
  workflows: () => import("./workflows.ts"),
};
type DrillName = keyof typeof drills;
const drillNames = Object.keys(drills) as readonly DrillName[];

/** The dependencies of the demo command. */
export interface DemoRuntime {
  /** Starts a node. */
  createNode(options: NodeOptions): Promise<Node>;
  /**
   * Returns the command line that runs `mycnet demo` with only the permissions that a child needs.
   */
  program(): readonly string[];
}

const options = {
  rack: { type: "boolean", description: "Kill a whole rack of servers at once." },
  memory: {
    type: "boolean",
    description: "Kill a process, and watch another continue with its replicated memory.",
  },
  network: {
    type: "boolean",
    description: "Cut one of a server's two networks, and watch calls continue.",
  },
  partition: {
    type: "boolean",
    description: "Partition the Raft leader, and watch a lock, a cron job and a counter.",
  },
  sessions: {
    type: "boolean",
    description: "Kill nodes during transfers between accounts, and check the total.",
  },
  queues: {
    type: "boolean",
    description: "Work off a backlog of jobs while workers and a host are killed.",
  },
  workflows: {
    type: "boolean",
    description: "Run checkouts while nodes are killed and a new version is deployed.",
  },
  backup: {
    type: "boolean",
    description: "Back up under load, lose every node, and restore into another cluster.",
  },
  keep: {
    type: "boolean",
    description: "Print the dashboard's URL, and keep killing servers until Ctrl-C.",
  },
  disaster: { type: "boolean", description: "Lose every full node, and recover from a seed file." },
  config: {
    type: "string",
    value: "FILE",
    description: "Internal, with --role: the child process's configuration.",
  },
  role: {
    type: "string",
    value: "ROLE",
    description: "Internal: run as a child process (server, client or a scenario name).",
  },
} as const;

type Context = CommandContext<typeof options>;

/** The demo's display: redrawn in place on a terminal, and otherwise one progress line a second. */
class Display implements Disposable {
  readonly #context: Context;
  readonly #live: boolean;
  #shownAt = -Infinity;
  #status = "";
  #dashboard: string | undefined;

  constructor(context: Context) {
    this.#context = context;
    this.#live = context.io.stdout.isTerminal && !context.out.json;
    if (this.#live) context.io.stdout.write("\x1b[?1049h\x1b[?25l"); // Alternate screen, no cursor.
  }

  show(state: ViewState): void {
    const { io, out, runtime } = this.#context;
    if (this.#live) {
      const lines = screen(state, (style, text) => out.style(style, text));
      io.stdout.write(`\x1b[H${lines.map((it) => `${it}\x1b[K\n`).join("")}\x1b[J`);
      return;
    }
    if (state.dashboard !== this.#dashboard && !out.json) {
      out.line(`dashboard: ${state.dashboard}`);
    }
    this.#dashboard = state.dashboard;
    const now = runtime.host.now();
    const changed = state.status !== this.#status;
    if (out.json || (!changed && now - this.#shownAt < 1000)) return;
    this.#shownAt = now;
    this.#status = state.status;
    if (changed) out.line(state.status);
    else if (state.load !== undefined) out.line(`  ${progressLine(state.load)}`);
  }

  [Symbol.dispose](): void {
    if (this.#live) this.#context.io.stdout.write("\x1b[?25h\x1b[?1049l");
  }
}

async function runParent(context: Context, demo: DemoRuntime): Promise<number> {
  const { io, out, runtime } = context;
  const interrupt = new AbortController();
  let last = "";
  let kept = false;
  using _signals = io.onSignal((signal) => {
    last = signal;
    interrupt.abort(new MycnetError("cancelled", `stopped by ${signal}`));
  });
  const keep = (where: object): void => {
    kept = true;
    if (out.json) out.value({ event: "kept", ...where });
  };
  const stage = new Display(context);
  let verdict;
  try {
    verdict = await runDemo({
      host: runtime.host,
      play: context.options.rack ? wholeRack : oneServer,
      program: demo.program(),
      signal: interrupt.signal,
      show: (state) => stage.show(state),
      ...(context.options.keep ? { keep } : {}),
    });
  } finally {
    stage[Symbol.dispose]();
  }
  const interrupted = last !== "" && !kept;
  if (out.json) out.value({ event: "verdict", ...verdict });
  else if (interrupted) out.note(`Stopped by ${last}; nothing was left behind.`);
  else conclusion(verdict, (style, text) => out.style(style, text)).forEach((it) => out.line(it));
  if (interrupted) return exitCodes.interrupted;
  return verdict.ok ? exitCodes.ok : exitCodes.failed;
}

async function runDrill(context: Context, demo: DemoRuntime, name: DrillName): Promise<number> {
  const { io, out, runtime: { host } } = context;
  const interrupt = new AbortController();
  const { signal } = interrupt;
  using _signals = io.onSignal((which) => interrupt.abort(which));
  const { title, lead } = (await drills[name]()).default;
  const beganMs = host.now();
  const say = (text: string) => {
    const afterMs = Math.round(host.now() - beganMs);
    if (out.json) out.value({ event: "step", afterMs, text });
    else out.line(`${out.style("cyan", `${(afterMs / 1000).toFixed(1)} s`.padStart(8))}  ${text}`);
  };
  if (!out.json) out.line(out.style("bold", `mycnet demo --${name}: ${title}`));
  const { ok, text } = await lead({ host, program: demo.program(), signal }, say).then(
    (text) => ({ ok: true, text }),
    (error) => ({ ok: false, text: `The demo failed: ${textOf(error)}` }),
  );
  if (signal.aborted) {
    out.note(`Stopped by ${signal.reason}; nothing was left behind.`);
    return exitCodes.interrupted;
  }
  if (out.json) out.value({ event: "verdict", ok, text });
  else out.line(out.style(ok ? "green" : "red", text));
  return ok ? exitCodes.ok : exitCodes.failed;
}

async function runChild(context: Context, demo: DemoRuntime): Promise<number> {
  const { io, runtime } = context;
  const { role, config } = context.options;
  const drill = drillNames.find((it) => it === role);
  if (role !== "server" && role !== "client" && drill === undefined) {
    const known = `server or client, or one of ${drillNames.join(", ")}`;
    throw new MycnetError("usage", `--role ${JSON.stringify(role)}: must be ${known}`);
  }
  if (config === undefined) throw new MycnetError("usage", "--config: required with --role");
  using _signals = io.onSignal(() => {});
  const over = new AbortController();
  const reader = io.stdin.getReader();
  const watching = (async () => {
    try {
      while (!(await reader.read()).done);
    } catch {
      // A read error counts as the end of input.
    }
    over.abort();
  })();
  const tell = (report: Report) => io.stdout.write(JSON.stringify(report) + "\n");
  try {
    const node = await demo.createNode({ config, watch: false });
    // A parent that exited during start-up is noticed here.
    if (drill !== undefined) {
      await using _node = node;
      const { work } = (await drills[drill]()).default;
      tell({ kind: "ready", node: node.id, admin: node.adminAddress });
      await work(node, runtime.host, (state) => tell({ kind: "state", state }), over.signal);
    } else if (role === "server") await serveQuotes(node, tell, over.signal);
    else await callQuotes(node, runtime.host, tell, over.signal);
    await watching;
    return exitCodes.ok;
  } catch (error) {
    tell({ kind: "fatal", message: String(errorFields(error).error ?? error) });
    await reader.cancel().catch(() => {});
    throw error;
  }
}

/** Creates the `demo` command. */
export function demoCommand(demo: DemoRuntime): Command {
  return defineCommand({
    summary: "Run a cluster of five processes, kill one, and watch it survive.",
    usage: ["demo [--keep] [--json]", "demo --rack", ...drillNames.map((it) => `demo --${it}`)],
    details:
      "Starts four servers (two sclerotia, two rhizomorphs) and a client (hyphae) that calls them\n" +
      "continuously over mutual TLS. Then kills one server with kill -9 and restarts it. Exits with 0\n" +
      "only if every call succeeded and the killed node is back. Temporary files are deleted.\n\n" +
      "With --rack, six servers run in two racks, and all three servers of one rack are killed at once.\n" +
      "The other rack takes over their calls.",
    options,
    handlesSignals: true,
    run(context) {
      if (context.options.role !== undefined) return runChild(context, demo);
      const drill = drillNames.find((it) => context.options[it]);
      if (drill === undefined) return runParent(context, demo);
      const other = [...drillNames, "rack" as const, "keep" as const]
        .find((it) => it !== drill && context.options[it]);
      if (other === undefined) return runDrill(context, demo, drill);
      throw new MycnetError("usage", `--${drill} cannot be combined with --${other}`);
    },
  });
}
