/**
 * `mycnet node --workers`: supervises a node and the workers beside it, each a `mycnet node`.
 *
 * - A worker that cannot join or start is tried again and again, and never stops the others.
 * - A stop drains the workers first, because their running work may need the node.
 * - A worker above the count runs until it has handed over its data and left.
 */
import { totalmem } from "node:os";
import { resolve } from "node:path";
import process from "node:process";
import type { Principal } from "@mycnet/protocols/identity";
import { backoffMs, codeOf, MycnetError, partsOf, textOf } from "../../core/mod.ts";
import type { ConfigFile } from "../../core/node/config/file.ts";
import { nodesIn } from "../../plugins/cluster/identity/joined.ts";
import { clusterPaths } from "../../plugins/shared/storage/state_files.ts";
import { pluginsWithout } from "../chosen_plugins.ts";
import type { CommandContext } from "../command.ts";
import { exitCodes, printable } from "../output.ts";
import { configOf, declaredNode, stateFolder } from "../state_folder.ts";
import { StopRequests } from "../stop_requests.ts";
import { supervise } from "../supervisor.ts";
import { inCurrentRelease } from "./current_release.ts";
import { type LocalWorker, markLeft, prepareWorkers } from "./folders.ts";
import { askToLeave, givenToken, invite, joinWith, needsKeys } from "./membership.ts";
import { type MemoryShare, memoryShare } from "./memory_share.ts";
import { type AddressOptions, GroupPorts } from "./ports.ts";
import { numberVariable } from "./role.ts";

const maxWorkers = 255;
const retryBackoff = { initial: 200, cap: 30_000, least: 0.5 };
/** How long a process may take to start before its silence is reported, in ms. */
const startMs = 30_000;

/** The options of `mycnet node` that differ between the processes. */
export interface ProcessOptions extends AddressOptions {
  readonly id?: string | undefined;
  readonly config?: string | undefined;
  readonly seed?: readonly string[];
  readonly "state-dir"?: string | undefined;
  readonly "memory-limit"?: string | undefined;
}

type Context = Omit<CommandContext, "options"> & { readonly options: ProcessOptions };

/** What the command passes to {@linkcode runGroup}. */
export interface GroupOptions {
  /** The value of `--workers`. */
  readonly count: string;
  readonly requests: StopRequests;
  /** Returns the command line of a process: that of the user, with these options replaced. */
  commandOf(options: ProcessOptions): Promise<readonly string[]>;
}

/** What is decided before any process starts. */
interface Plan {
  readonly node: Principal & { readonly stateDir: string };
  readonly workers: readonly LocalWorker[];
  readonly ports: GroupPorts;
  readonly memory: MemoryShare;
}

/** Returns the node that the workers are beside. @throws `usage` if that is not clear. */
async function findNode(context: Context, file: ConfigFile | undefined): Promise<Plan["node"]> {
  const stateDir = await stateFolder(context.io, context.options);
  const wanted = context.options.id ?? declaredNode(file?.value).id;
  const nodes = (await nodesIn(clusterPaths(stateDir).nodes))
    .filter(({ id }) => id === (wanted ?? id));
  if (nodes.length === 1) return { ...nodes[0], stateDir: await Deno.realPath(stateDir) };
  if (nodes.length > 1) {
    const remedy = "Choose one with --id.";
    throw new MycnetError("usage", `--workers: ${stateDir} has several nodes`, { remedy });
  }
  throw new MycnetError("usage", `--workers: ${stateDir} has no keys of ${wanted ?? "a node"}`, {
    remedy: "Run `mycnet init` or `mycnet join` first.",
  });
}

/** @throws `usage` for what no retry would solve. */
async function planGroup(context: Context, given: string): Promise<Plan> {
  const { io, options, runtime } = context;
  if (!/^\d+$/.test(given) || Number(given) > maxWorkers) {
    throw new MycnetError("usage", `--workers ${given}: give a number from 0 to ${maxWorkers}`);
  }
  const count = Number(given);
  const file = await configOf(io, options.config);
  const node = await findNode(context, file);
  if (file !== undefined && await pluginsWithout("admin", file, runtime, { type: node.type })) {
    const remedy = `Run the plugin "admin" in ${file.path}.`;
    const message = "--workers: workers join and leave through the admin endpoint, which is off";
    throw new MycnetError("usage", message, { remedy });
  }
  const limit = options["memory-limit"] ?? Object(Object(file?.value).node).memoryLimit;
  const availableBytes = Math.min(process.constrainedMemory() || Infinity, totalmem());
  const shareOf = (processes: number): MemoryShare =>
    memoryShare(processes, limit, availableBytes, (name) => io.env(name));
  shareOf(count + 1); // Refuses too many workers before their folders are made.
  const ports = new GroupPorts(file?.value, options);
  const workers = await prepareWorkers(node, count, ports);
  for (const worker of node.type === "sclerotia" ? [] : workers) {
    if (await needsKeys(worker, runtime.host.wallTime())) givenToken(io, worker);
  }
  return { node, workers, ports, memory: shareOf(workers.length + 1) }; // Surplus ones run too.
}

/** Repeats an operation until it succeeds or the group stops, and prints each new error. */
async function keepTrying(
  { out, runtime: { host }, signal }: Context,
  failure: string,
  operation: () => Promise<unknown>,
): Promise<void> {
  const sinceMs = host.now();
  let printed: string | undefined;
  for (let failures = 0; !signal.aborted; failures++) {
    try {
      await operation();
      return;
    } catch (error) {
      const isStarting = codeOf(error) === "node_unreachable" && host.now() - sinceMs < startMs;
      if (isStarting) failures = Math.min(failures, 1);
      else if (!signal.aborted && textOf(error) !== printed) {
        printed = textOf(error);
        const { remedy = "" } = partsOf(error, "remedy");
        out.note(printable(`${failure}, and is tried again: ${printed}. ${remedy}`));
      }
      await host.sleep(backoffMs(retryBackoff, failures, host.random()), signal).catch(() => {});
    }
  }
}

/** The running processes of a plan. */
class Group {
  readonly #context: Context;
  readonly #plan: Plan;
  readonly #commandOf: GroupOptions["commandOf"];
  /** The requests to stop each process, by its number. */
  readonly #requests = new Map<number, StopRequests>();

  /** @param context its signal aborts when the group begins to stop. */
  constructor(context: Context, plan: Plan, commandOf: GroupOptions["commandOf"]) {
    this.#context = context;
    this.#plan = plan;
    this.#commandOf = commandOf;
  }

  /** Resolves to the node's exit code. */
  runNode(): Promise<number> {
    const { id, stateDir } = this.#plan.node;
    return this.#supervise(0, { id, "state-dir": stateDir });
  }

  /** Resolves when all workers have stopped. Never rejects. */
  async runWorkers(): Promise<void> {
    await Promise.all([...this.#plan.workers.map((it) => this.#runWorker(it)), this.#shrink()]);
  }

  stopNode(reason: string): void {
    this.#requests.get(0)?.request(reason);
  }

  stopWorkers(reason: string): void {
    for (const { number } of this.#plan.workers) this.#requests.get(number)?.request(reason);
  }

  async #runWorker(worker: LocalWorker): Promise<void> {
    const context = this.#context;
    const { node, ports } = this.#plan;
    const { number, id, stateDir, portOffset } = worker;
    const seed = [...context.options.seed ?? [], ...ports.seed === undefined ? [] : [ports.seed]];
    await keepTrying(context, `The worker ${id} has failed`, async () => {
      if (await needsKeys(worker, context.runtime.host.wallTime())) {
        const token = node.type === "sclerotia"
          ? await invite(context, node, ports.seed, worker)
          : givenToken(context.io, worker);
        await joinWith(context, token, worker);
      }
      context.signal.throwIfAborted();
      const options = { ...ports.optionsOf(portOffset), id, seed, "state-dir": stateDir };
      if (await this.#supervise(number, options) === exitCodes.usage) {
        throw new MycnetError("usage", "it cannot start", { remedy: "Fix the error above." });
      }
    });
  }

  /** Makes the surplus workers leave, one at a time. */
  async #shrink(): Promise<void> {
    for (const worker of this.#plan.workers.filter((it) => it.isSurplus).toReversed()) {
      await keepTrying(this.#context, `The leave of ${worker.id} has failed`, async () => {
        await askToLeave(this.#context, worker);
        await markLeft(worker);
      });
    }
  }

  async #supervise(number: number, options: ProcessOptions): Promise<number> {
    const { io, out, runtime, options: { config } } = this.#context;
    // An earlier supervisor of the process still waits on its own queue.
    const requests = new StopRequests();
    this.#requests.set(number, requests);
    const { limit, environment } = this.#plan.memory;
    const command = await this.#commandOf({
      ...options,
      config: config && resolve(io.cwd, config),
      "memory-limit": limit,
    });
    return await supervise({
      get command() {
        return inCurrentRelease(command);
      },
      env: { ...environment, [numberVariable]: `${number}` },
      host: runtime.host,
      asked: () => requests.next(),
      note: (text) => out.note(`${options.id}: ${text}`),
    });
  }
}

/** Runs a node and its workers until all have stopped. Returns the node's exit code. */
export async function runGroup(
  context: Context,
  { count, requests, commandOf }: GroupOptions,
): Promise<number> {
  const plan = await planGroup(context, count);
  const stopping = new AbortController();
  const group = new Group({ ...context, signal: stopping.signal }, plan, commandOf);
  const nodeEnded = group.runNode();
  const workersEnded = group.runWorkers();
  const passRequestsOn = async (): Promise<void> => {
    const reason = await requests.next();
    stopping.abort();
    group.stopWorkers(reason);
    const second = requests.next();
    await Promise.race([workersEnded, second]);
    group.stopNode(reason);
    await second;
    group.stopWorkers(reason);
    group.stopNode(reason);
  };
  void passRequestsOn();
  // A process manager restarts the group only once this process has ended.
  await nodeEnded.catch(() => {});
  if (!stopping.signal.aborted) requests.request("the end of the node");
  await workersEnded;
  return await nodeEnded;
}
