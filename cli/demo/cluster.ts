/**
 * The cluster of a demo: real processes on this machine, with keys and configurations in a
 * temporary folder. Disposing of the cluster stops every child and removes the folder.
 */
import type { NodeType } from "@mycnet/protocols/identity";
import { join } from "node:path";
import process from "node:process";
import { adminTokenPath } from "../../plugins/shared/http/token_files.ts";
import { Condition, type Host, raceTimeout, readEnv } from "../../core/mod.ts";
import { readSecret } from "../../plugins/shared/storage/state_files.ts";
import { initCluster } from "../../plugins/cluster/identity/authority.ts";
import type { Node } from "../../core/node/node.ts";
import { AdminClient } from "../admin_client.ts";
import { Child, type Report } from "./children.ts";
import { freePorts } from "./ports.ts";

/** One node of a demo. */
export interface DemoNode {
  readonly id: string;
  readonly type: NodeType;
  readonly rack?: string;
  /** The loopback addresses that it accepts links on. Default: 127.0.0.1. */
  readonly networks?: readonly string[];
  /** Plugin settings that add to or replace those for seeds, gossip and the admin address. */
  readonly plugins?: Readonly<Record<string, unknown>>;
}

/** The environment of a demo. */
export interface DemoEnvironment {
  readonly host: Host;
  /** The command line of a child, to which `--config <path>` and its role are added. */
  readonly program: readonly string[];
  /** Ends the demo early. */
  readonly signal: AbortSignal;
}

/** A demo that is narrated step by step. `State` is the JSON state that its children report. */
export interface Drill<State> {
  readonly title: string;
  /** Runs in the parent. Resolves with a summary, or rejects if a guarantee was violated. */
  lead(setting: DemoEnvironment, say: (step: string) => void): Promise<string>;
  /** Runs until `signal` aborts in each child whose role is the drill's name. */
  work(node: Node, host: Host, tell: (state: State) => void, signal: AbortSignal): Promise<void>;
}

/** How long a child has to exit before it is killed, in ms. */
const exitTimeoutMs = 5000;
/** The timeout of each step of a demo, in ms. */
const stepTimeoutMs = 90_000;

/** The child processes of a demo. `State` is the type of the reports that they send. */
export class DemoCluster<State = never> implements AsyncDisposable {
  /** The temporary folder with all of the demo's files. */
  readonly folder: string;
  /** The state folder that all its nodes share. */
  readonly stateDir: string;
  /** Called for each report of each child. */
  onReport: (id: string, report: Report) => void = () => {};
  readonly #environment: DemoEnvironment;
  readonly #nodes: readonly DemoNode[];
  readonly #children = new Map<string, Child>();
  readonly #killed = new Set<Child>();
  /** The admin addresses of the nodes that are up. */
  readonly #ready = new Map<string, string | undefined>();
  readonly #states = new Map<string, State>();
  readonly #reports = new Condition();
  /** Describes the first unexpected exit of a child. */
  #failure: string | undefined;

  private constructor(setting: DemoEnvironment, cast: readonly DemoNode[], folder: string) {
    this.#environment = setting;
    this.#nodes = cast;
    this.folder = folder;
    this.stateDir = join(folder, "state");
  }

  /** Removes the folders of dead demos, and creates keys and configurations. Starts no process. */
  static async create<State = never>(
    setting: DemoEnvironment,
    cast: readonly DemoNode[],
  ): Promise<DemoCluster<State>> {
    const root = temporaryRoot();
    await removeStaleFolders(root);
    setting.signal.throwIfAborted();
    await using unlessMade = new AsyncDisposableStack();
    const cluster = unlessMade.use(new DemoCluster<State>(setting, cast, makeFolder(root)));
    const { stateDir } = cluster;
    await initCluster({ stateDir, cluster: "demo", nodes: cast, host: setting.host });
    cluster.#writeConfigs();
    unlessMade.move();
    return cluster;
  }

  #writeConfigs(): void {
    const servers = this.#nodes.filter((it) => it.type !== "hyphae");
    const ports = freePorts(servers.length * 2, () => this.#environment.host.random());
    const places = servers.map(({ id, networks = ["127.0.0.1"] }, i) => ({
      id,
      address: `${networks[0]}:${ports[2 * i]}`,
      transports: networks.slice(1).map((host, at) => [
        `tls-${at + 2}`,
        { use: "tls", config: { bindAddress: `${host}:${ports[2 * i]}` } },
      ]),
      gossip: `127.0.0.1:${ports[2 * i + 1]}`,
    }));
    for (const { id, type, rack, plugins } of this.#nodes) {
      const own = places.find((it) => it.id === id);
      const others = places.filter((it) => it !== own);
      const bindAddress = own?.address ?? false;
      const mycnet = {
        node: { id, type, cluster: "demo", stateDir: this.stateDir, rack, bindAddress },
        plugins: {
          static: { seeds: others.map(({ id, address }) => ({ id, address })) },
          admin: { bindAddress: "127.0.0.1:0" },
          // Short intervals, so that viewers need not wait.
          swim: own && {
            bindAddress: own.gossip,
            join: others.map((it) => it.gossip),
            probeInterval: "500ms",
            probeTimeout: "200ms",
            leaveTimeout: "500ms", // At the end all nodes leave at once, so none is left to notify.
          },
          ...Object.fromEntries(own?.transports ?? []),
          ...plugins,
        },
      };
      Deno.writeTextFileSync(this.configPath(id), JSON.stringify({ mycnet }, null, 2));
    }
  }

  /** Returns the path of a node's configuration file. */
  configPath(id: string): string {
    return join(this.folder, `${id}.json`);
  }

  /** Starts nodes in a role, and waits until they are up. */
  async start(ids: readonly string[], role: string): Promise<void> {
    for (const id of ids) {
      const args = ["--role", role, "--config", this.configPath(id)];
      const child = Child.start(
        [...this.#environment.program, ...args],
        (it) => this.#handleReport(id, it),
      );
      this.#children.set(id, child);
      this.#ready.delete(id);
      this.#states.delete(id);
      child.ended.then(({ success, code, signal }) => {
        if (success || this.#killed.has(child)) return;
        const how = signal ?? `exit code ${code}`;
        this.#failure ??= `${id} exited with ${how}: ${child.complaint || "no error output"}`;
        this.#reports.changed();
      });
    }
    await this.until(`${ids.join(", ")} came up`, () => ids.every((id) => this.#ready.has(id)));
  }

  /** Sends SIGKILL to nodes, and resolves when they have exited. */
  async kill(ids: readonly string[]): Promise<void> {
    await Promise.all(ids.map((id) => {
      const child = this.#children.get(id)!;
      this.#killed.add(child);
      child.kill();
      return child.ended;
    }));
  }

  /** Stops nodes gracefully, and kills those that take too long. */
  async stop(ids: readonly string[], timeoutMs = stepTimeoutMs): Promise<void> {
    const running = ids.filter((id) => this.#children.get(id)?.running);
    using _limit = this.#environment.host.after(timeoutMs, () => void this.kill(running));
    await Promise.all(running.map(async (id) => {
      const child = this.#children.get(id)!;
      await child.finish();
      await child.ended;
    }));
  }

  /** The process id of a node that is up. */
  pid(id: string): number | undefined {
    const child = this.#children.get(id);
    return child?.running && this.#ready.has(id) ? child.pid : undefined;
  }

  /** Returns the state that a node last reported. */
  state(id: string): State | undefined {
    return this.#states.get(id);
  }

  /** A client of the admin endpoint of a node that is up. */
  async admin(id: string): Promise<AdminClient> {
    const { host, signal } = this.#environment;
    const token = (await readSecret(adminTokenPath(this.stateDir, id)))?.trim();
    return new AdminClient({ address: this.#ready.get(id)!, token }, host, signal);
  }

  /** Has these nodes drop their traffic with the nodes in `apart`, and with the given hosts. */
  async partition(
    ids: readonly string[],
    blocked: { readonly apart: readonly string[]; readonly hosts?: readonly string[] },
  ): Promise<void> {
    await Promise.all(ids.map(async (id) => {
      const admin = await this.admin(id);
      await admin.call("PUT /api/v1/network/partition", { body: blocked });
    }));
  }

  /**
   * Resolves when `condition` holds, which is checked after each report. Rejects if a child fails,
   * the step times out or the signal aborts.
   */
  async until(what: string, condition: () => boolean): Promise<void> {
    const { host, signal } = this.#environment;
    const over = this.#reports.until(() => this.#failure !== undefined || condition(), signal);
    await raceTimeout(host, stepTimeoutMs, over, () => {
      throw new Error(`timed out after ${stepTimeoutMs / 1000} s waiting until ${what}`);
    });
    if (this.#failure !== undefined) throw new Error(this.#failure);
  }

  #handleReport(id: string, report: Report): void {
    if (report.kind === "ready") this.#ready.set(id, report.admin);
    if (report.kind === "state") this.#states.set(id, report.state as State);
    if (report.kind === "fatal") this.#failure ??= `${id}: ${report.message}`;
    this.onReport(id, report);
    this.#reports.changed();
  }

  /** Stops clients first, while servers can still answer their calls. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop(
      this.#nodes.filter((it) => it.type === "hyphae").map((it) => it.id),
      exitTimeoutMs,
    );
    await this.stop([...this.#children.keys()], exitTimeoutMs);
    await Deno.remove(this.folder, { recursive: true });
  }
}

// The temporary folder of a running demo, with its keys and configurations.
//
// The name contains the process id, so that the next demo can recognize and remove a dead demo's
// folder. If the id has been reused, the folder stays until that process ends: removing it late is
// harmless, and removing it early is not.

const prefix = "mycnet-demo-";

/** True if a process of that id exists. */
export function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0); // Signal 0 only checks that the process exists.
    return true;
  } catch (error) {
    return (error as { code?: string }).code === "EPERM"; // It belongs to another user.
  }
}

function temporaryRoot(): string {
  return readEnv("TMPDIR") ?? "/tmp";
}

/** Removes what dead demos left under `root`. Returns the folders removed. */
export async function removeStaleFolders(root: string): Promise<string[]> {
  const removed: string[] = [];
  for await (const { name, isDirectory } of Deno.readDir(root)) {
    const match = /^mycnet-demo-(\d+)-/.exec(name);
    if (!isDirectory || match === null || isAlive(Number(match[1]))) continue;
    const path = join(root, name);
    try {
      await Deno.remove(path, { recursive: true });
      removed.push(path);
    } catch {
      // It belongs to another user, or another demo has just removed it.
    }
  }
  return removed;
}

/** Makes this process's folder, readable by its owner alone. */
export function makeFolder(root: string): string {
  return Deno.makeTempDirSync({ dir: root, prefix: `${prefix}${Deno.pid}-` });
}
