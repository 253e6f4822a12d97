/** Starts the plugin instances and nodes of one conformance test, and stops them at its end. */
import { join } from "node:path";
import type { NodeType } from "@mycnet/protocols/identity";
import {
  createHost,
  type Entry,
  type Host,
  identity,
  Kernel,
  type LogSink,
  type Plugin,
  type PluginsConfig,
} from "../../core/mod.ts";
// @ts-types="../../core/node/opaque.d.ts"
import { createNodeWith } from "../../core/node/create_node.ts";
import type { Node } from "../../core/node/node.ts";
// @ts-types="../../core/node/opaque.d.ts"
import { catalog } from "../catalog/mod.ts";
import { Random } from "../../simulator/random.ts";

/** Any free port on loopback. */
export const anyPort = "127.0.0.1:0";
const pollMs = 20;
const maxWarnings = 5;

/** How one instance differs from the others. */
export interface InstanceOptions {
  readonly config?: object;
  readonly cluster?: string;
  /** Instances with the same value share a certificate authority. Default: the cluster's name. */
  readonly ca?: string;
  /** Default true. */
  readonly listens?: boolean;
}

/** A plugin that runs outside a node. */
export interface Instance<P> {
  readonly value: P;
  /** Reloads it with these settings changed. */
  reconfigure(config: object): Promise<unknown>;
  stop(): Promise<void>;
}

/** The resources of one test. */
export class Sandbox<P> {
  readonly host: Host = createHost();
  readonly plugin: Plugin<P>;
  /** The latest warnings and errors that were logged. */
  readonly warnings: string[] = [];
  /** The condition that a timeout reports. */
  waitingFor = "the test ends";
  readonly #config: object;
  readonly #folder: string;
  readonly #ended = new AbortController();
  readonly #started: Promise<{ stop(): Promise<void> } | undefined>[] = [];

  constructor(plugin: Plugin<P>, config: object, folder: string) {
    this.plugin = plugin;
    this.#config = config;
    this.#folder = folder;
  }

  /** Aborts when the test ends. */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /** Whether the plugin depends on a capability. */
  needs({ id }: { readonly id: string }): boolean {
    return Object.values(this.plugin.needs).some((it) => it.id === id);
  }

  /** Starts the plugin with only `settings` and `identity` beside it, and seeded randomness. */
  start(id: string, options: InstanceOptions = {}): Promise<Instance<P>> {
    const { plugin } = this;
    const { cluster = "test", ca = cluster, listens = true } = options;
    const stateDir = join(this.#folder, ".mycnet", ca);
    const node = { id, cluster, stateDir, bindAddress: listens && anyPort };
    return this.own(async () => {
      const others: Entry[] = [
        { id: "settings", plugin: catalog.settings, config: { node, baseDir: this.#folder } },
      ];
      if (this.needs(identity)) {
        await this.#certify({ ...node, type: "sclerotia" });
        const { default: plugin } = await catalog.builtIns.identity();
        others.push({ id: "identity", plugin, config: {} });
      }
      const host = createHost({ log: this.#logOf(id) });
      const kernel = new Kernel(Object.assign(host, { random: new Random(id).float }));
      const reconfigure = (changed?: object) => {
        const config = { ...this.#config, ...options.config, ...changed };
        return kernel.apply([...others, { id: plugin.name, plugin, config }]);
      };
      await reconfigure();
      return {
        get value() {
          return kernel.get(plugin.provides);
        },
        reconfigure,
        stop: () => kernel.stop(),
      };
    });
  }

  /** Starts a whole node with a certificate and the plugin. `plugins` may switch others on or off. */
  node(id: string, type: NodeType, plugins: PluginsConfig): Promise<Node> {
    const stateDir = join(this.#folder, ".mycnet", "test");
    const node = { id, type, cluster: "test", stateDir, bindAddress: anyPort };
    return this.own(async () => {
      await this.#certify(node);
      return await createNodeWith(catalog, {
        config: false,
        cwd: this.#folder,
        log: this.#logOf(id),
        node,
        plugins: {
          "swim": false,
          "admin": false,
          "http-gateway": false,
          ...plugins,
          [this.plugin.name]: { use: this.plugin, config: this.#config },
        },
      });
    });
  }

  /** Awaits a promise. A timeout reports `what`. */
  async wait<T>(what: string, promise: Promise<T>): Promise<T> {
    this.waitingFor = what;
    const value = await promise;
    this.waitingFor = "the test ends";
    return value;
  }

  /** Polls a condition that has no event. */
  until(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
    const poll = async (): Promise<void> => {
      while (!await holds()) await this.host.sleep(pollMs, this.signal);
    };
    return this.wait(what, poll());
  }

  /** Stops everything, including what is still starting. */
  async stop(): Promise<void> {
    this.#ended.abort();
    await using stack = new AsyncDisposableStack();
    for (const started of this.#started) stack.defer(async () => await (await started)?.stop());
  }

  /** Starts something that is stopped when the test ends. */
  own<T extends { stop(): Promise<void> }>(start: () => Promise<T>): Promise<T> {
    this.signal.throwIfAborted();
    const started = start();
    this.#started.push(started.catch(() => undefined));
    return started;
  }

  async #certify(
    { id, type, cluster, stateDir }: Record<"id" | "cluster" | "stateDir", string> & {
      type: NodeType;
    },
  ): Promise<void> {
    const { initCluster } = await import("../cluster/identity/authority.ts");
    await initCluster({ stateDir, cluster, nodes: [{ id, type }], host: this.host });
  }

  #logOf(id: string): LogSink {
    return (level, message, { reason, error = reason }) => {
      if (level !== "warn" && level !== "error") return;
      this.warnings.push(`${id} logged: ${message} ${typeof error === "string" ? error : ""}`);
      this.warnings.splice(0, this.warnings.length - maxWarnings);
    };
  }
}
