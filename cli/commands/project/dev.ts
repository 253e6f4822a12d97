/**
 * `mycnet dev`: runs a project as three nodes on this machine, each a supervised `mycnet node`.
 *
 * The nodes are a cluster of their own, in a subfolder of the state folder. Added to the project's
 * cluster they would become Raft voters, and its single node would have no quorum without them.
 */
import { MycnetError } from "../../../core/mod.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import {
  clusterPaths,
  ignoreFolder,
  nodePaths,
  readTextIfExists,
} from "../../../plugins/shared/storage/state_files.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../../command.ts";
import { editableConfig, withSettings, writeConfig } from "../../config_edit.ts";
import { envFileOptions, envFilePaths, withEnvFiles } from "../../env_files.ts";
import { inspectOptions } from "../../inspector.ts";
import { moduleSpecifier } from "../../module.ts";
import { withOwnRuntime } from "../../new/link.ts";
import { type NodeToStart, startOptions } from "../../port_offset.ts";
import { configOf, declaredNode, stateDirOf } from "../../state_folder.ts";
import { StopRequests } from "../../stop_requests.ts";
import { supervise, type Supervision } from "../../supervisor.ts";
import { watch, watchedFiles } from "../../watcher.ts";
import { MergedOutput } from "./merged_output.ts";

const options = {
  config: {
    type: "string",
    short: "c",
    value: "FILE",
    description: "The configuration file. Default: the nearest deno.json with a mycnet key.",
  },
  ...envFileOptions,
  workers: {
    type: "string",
    value: "N",
    description: "Also run this many worker nodes, named w1, w2 and so on. Default: 0.",
  },
  watch: { type: "boolean", description: "Restart the nodes when an imported file changes." },
  ...inspectOptions,
  "log-level": {
    type: "string",
    value: "LEVEL",
    description: "debug, info (default), warn or error.",
  },
  "exit-with-stdin": { type: "boolean", description: "Stop when standard input ends." },
} as const;

type Context = CommandContext<typeof options>;

/** Three full nodes are the fewest that survive the loss of one. */
const fullNodes: readonly NodeToStart[] = ["a", "b", "c"].map((id) => ({ id, type: "sclerotia" }));
/** Each is a process on this machine. */
const maxWorkers = 32;

/** Returns the nodes to run. @throws `usage` for an invalid `--workers`. */
function nodesOf({ options: { workers = "0" } }: Context): NodeToStart[] {
  if (!/^\d+$/.test(workers) || Number(workers) > maxWorkers) {
    throw new MycnetError("usage", `--workers ${workers}: give a number from 0 to ${maxWorkers}`);
  }
  const worker = (_: unknown, at: number): NodeToStart => ({
    id: `w${at + 1}`,
    type: "rhizomorph",
  });
  return [...fullNodes, ...Array.from({ length: Number(workers) }, worker)];
}

/** The cluster to run. */
interface DevCluster {
  readonly nodes: readonly NodeToStart[];
  readonly stateDir: string;
  /** The unvalidated `mycnet` key of the configuration. */
  readonly config: unknown;
}

/** Creates the `mycnet` key, the cluster and its nodes, as far as they are missing. */
async function initialize(
  { io, runtime, options }: Context,
  nodes: readonly NodeToStart[],
): Promise<DevCluster> {
  const editable = await editableConfig(io, options.config);
  if (editable.value === undefined) {
    const text = withOwnRuntime(editable.text ?? "", editable.path, runtime.invocation);
    await writeConfig(editable.path, withSettings(text, [{ path: ["node"], value: {} }]));
  }
  const file = await configOf(io, options.config) ?? editable;
  const stateDir = clusterPaths(stateDirOf(file)).dev;
  const missing: NodeToStart[] = [];
  for (const node of nodes) {
    if (await readTextIfExists(nodePaths(stateDir, node.id).node) === undefined) missing.push(node);
  }
  if (missing.length > 0) {
    const { cluster } = declaredNode(file.value);
    await initCluster({ stateDir, nodes: missing, host: runtime.host, cluster });
    await ignoreFolder(stateDir);
  }
  return { nodes, stateDir, config: file.value };
}

/** Returns the command line of each node. */
async function nodeCommands(context: Context, cluster: DevCluster): Promise<string[][]> {
  const { config, "log-level": level, inspect, "inspect-port": inspectPort } = context.options;
  const common = [
    ...await context.runtime.program(),
    ...["node", ...context.positionals, "--json", "--exit-with-stdin"],
    `--state-dir=${cluster.stateDir}`,
    ...(config === undefined ? [] : [`--config=${config}`]),
    ...context.options["env-file"].map((it) => `--env-file=${it}`),
    ...context.options["env-file-if-exists"].map((it) => `--env-file-if-exists=${it}`),
    ...(level === undefined ? [] : [`--log-level=${level}`]),
    ...(inspect ? ["--inspect"] : []),
    ...(inspectPort === undefined ? [] : [`--inspect-port=${inspectPort}`]),
  ];
  const own = startOptions(cluster.nodes, 0, cluster.config);
  return cluster.nodes.map(({ id }, at) => [...common, `--id=${id}`, ...own[at]]);
}

/** Passes the two requests that have a meaning, "drain" and "at once", on to every node. */
async function broadcast(requests: StopRequests, queues: readonly StopRequests[]): Promise<void> {
  for (let count = 0; count < 2; count++) {
    const reason = await requests.next();
    for (const queue of queues) queue.request(reason);
  }
}

async function run(context: Context): Promise<number> {
  const { runtime: { host, invocation }, options, positionals: [module] } = context;
  const nodes = nodesOf(context);
  const io = withEnvFiles(context.io, options);
  const envPaths = envFilePaths(io, options);
  const watched = options.watch ? watchedFiles(io, module, options.config, invocation) : undefined;
  if (module !== undefined) await moduleSpecifier(module, io.cwd);
  using requests = new StopRequests(context.io, options["exit-with-stdin"]);
  const cluster = await initialize({ ...context, io }, nodes);
  const commands = await nodeCommands(context, cluster);
  const output = new MergedOutput(context, nodes.map((it) => it.id), cluster.stateDir);
  const queues = nodes.map(() => new StopRequests());
  void broadcast(requests, queues);

  // The others go on if a node is stopped on purpose, but not if one is given up.
  let failure: { readonly error: unknown } | undefined;
  const runNode = async ({ id }: NodeToStart, at: number): Promise<void> => {
    const supervision: Supervision = {
      command: commands[at],
      host,
      asked: () => queues[at].next(),
      note: (text) => output.print(id, text),
      readOutput: (child) => output.read(id, child),
    };
    try {
      const code = await (watched
        ? watch({ ...supervision, ...watched, envPaths, host })
        : supervise(supervision));
      if (code === exitCodes.usage) {
        throw new MycnetError("usage", `node ${id} cannot start: see above`);
      }
    } catch (error) {
      if (failure === undefined) requests.request(`the failure of ${id}`);
      failure ??= { error };
    }
  };
  await Promise.all(nodes.map(runNode));
  if (failure !== undefined) throw failure.error;
  return exitCodes.ok;
}

export const dev: Command = defineCommand({
  summary: "Run the project as three nodes on this machine, with merged logs.",
  usage: ["dev [module] [options]"],
  examples: ["dev --watch app.ts", "dev --workers 2 app.ts"],
  details:
    "The nodes a, b and c are a cluster of their own in .mycnet/dev, which is created if it is\n" +
    "missing. Delete that folder to start without data. Node a has the configured ports, and b and c\n" +
    "the next ones. While they run, other commands reach them: mycnet status.",
  options,
  handlesSignals: true,
  run,
});
