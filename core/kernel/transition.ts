/** The record of what one change of the configuration has started and stopped. */
import { textOf } from "@mycnet/protocols/text";
import { MycnetError } from "./errors.ts";
import { errorFields, type Host } from "./host.ts";
import type { Instance } from "./instance.ts";
import type { PendingChange } from "./reload_guard.ts";

/** A running plugin instance. */
export interface RunningPlugin {
  /** The instance id. */
  readonly id: string;
  /** The plugin's name. */
  readonly plugin: string;
  /** The id of the capability that it provides. */
  readonly provides: string;
  /** How long its `setup` took, in ms. */
  readonly startMs: number;
}

/** A plugin that was stopped. */
export interface StoppedPlugin {
  /** The instance id. */
  readonly id: string;
  /** The plugin's name. */
  readonly plugin: string;
  /** How long it took to stop, in ms. */
  readonly stopMs: number;
}

/** The changes made by applying a configuration. */
export interface BootReport {
  /** The plugins that started, in order. */
  readonly started: readonly RunningPlugin[];
  /** The plugins that stopped, in order. */
  readonly stopped: readonly StoppedPlugin[];
  /** The ids of the plugins that kept running unchanged. */
  readonly kept: readonly string[];
  /** The ids of the plugins that kept running with a new configuration. */
  readonly reconfigured: readonly string[];
  /** The changes that wait for a restart of the node, including those of earlier reloads. */
  readonly pending: readonly PendingChange[];
  /** The total duration in ms. */
  readonly totalMs: number;
  /** A `plugin_stop_failed` error if any stop failed. Its cause is an AggregateError. */
  readonly stopFailure: MycnetError | undefined;
}

/** Records the starts and stops of one `apply`. */
export class Transition {
  readonly started: RunningPlugin[] = [];
  readonly stopped: StoppedPlugin[] = [];
  readonly kept: string[] = [];
  readonly reconfigured: string[] = [];
  readonly #failures: Error[] = [];
  readonly #host: Host;
  readonly #began: number;

  constructor(host: Host) {
    this.#host = host;
    this.#began = host.now();
  }

  /** Records and logs that an instance has started. */
  noteStart(instance: Instance): void {
    const { id, plugin, startMs } = instance;
    this.started.push(describe(instance));
    this.#host.log.debug("Plugin started", { plugin: id, name: plugin.name, startMs });
  }

  /** Stops an instance, and records and logs its errors. */
  async stop(instance: Instance): Promise<void> {
    const began = this.#host.now();
    for (const cause of await instance.stop()) {
      const why = textOf(cause);
      this.#failures.push(new Error(`"${instance.id}": ${why}`, { cause }));
      this.#host.log.error("A plugin failed to stop", {
        plugin: instance.id,
        ...errorFields(cause),
      });
    }
    const stopMs = this.#host.now() - began;
    this.stopped.push({ id: instance.id, plugin: instance.plugin.name, stopMs });
    this.#host.log.debug("Plugin stopped", { plugin: instance.id, stopMs });
  }

  report(pending: readonly PendingChange[] = []): BootReport {
    const { started, stopped, kept, reconfigured } = this;
    const stopFailure = this.#failures.length === 0 ? undefined : new MycnetError(
      "plugin_stop_failed",
      `Failed to stop: ${this.#failures.map(({ message }) => message).join("; ")}`,
      { cause: new AggregateError(this.#failures) },
    );
    const totalMs = this.#host.now() - this.#began;
    return { started, stopped, kept, reconfigured, pending, totalMs, stopFailure };
  }
}

/** Returns what reports say about an instance. */
export function describe({ id, plugin, startMs }: Instance): RunningPlugin {
  return { id, plugin: plugin.name, provides: plugin.provides.id, startMs };
}
