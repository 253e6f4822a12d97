/** Applies the configuration file again when it changes, and reports the outcome. */
import {
  type BootReport,
  errorFields,
  type Host,
  type MycnetError,
  type Timer,
} from "../../mod.ts";
import { type ConfigFile, watchConfig, type WatchedConfig } from "./file.ts";

/** How often the plugin files of a refused configuration are checked for a change, in ms. */
const pluginCheckMs = 1000;

/** The dependencies of {@linkcode FileReloader}. */
export interface FileReloaderDependencies {
  readonly host: Host;
  readonly watched: WatchedConfig;
  apply(file: ConfigFile): Promise<BootReport>;
  /** True if a plugin's file has changed since the last `apply` has loaded it. */
  havePluginsChanged(): boolean;
  /** See `NodeOptions.onReload`. */
  readonly onReload: ((outcome: BootReport | Error) => void) | undefined;
}

/** Follows the file until disposed. */
export class FileReloader implements AsyncDisposable {
  /** True while the latest reload has failed. */
  isRefused = false;
  readonly #dependencies: FileReloaderDependencies;
  readonly #watch: AsyncDisposable;
  #pluginCheck: Timer | undefined;
  #latest: ConfigFile | undefined;
  #isDisposed = false;

  constructor(dependencies: FileReloaderDependencies) {
    const { host, watched } = dependencies;
    this.#dependencies = dependencies;
    this.#watch = watchConfig(host, watched, (it) => void this.#reload(it), (error) => {
      this.#follow(undefined);
      this.#reportFailure(error);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true;
    this.#follow(undefined);
    await this.#watch[Symbol.asyncDispose]();
  }

  /** Notes the latest readable file. An earlier one is not tried again. */
  #follow(file: ConfigFile | undefined): void {
    this.#latest = file;
    this.#pluginCheck?.[Symbol.dispose]();
  }

  async #reload(file: ConfigFile): Promise<void> {
    this.#follow(file);
    try {
      this.#reportSuccess(file, await this.#dependencies.apply(file));
    } catch (error) {
      this.#reportFailure(error as Error);
      if (this.#latest === file) this.#awaitPluginChange(file);
    }
  }

  /** A deploy may copy a plugin's file after the configuration that declares it. */
  #awaitPluginChange(file: ConfigFile): void {
    const { host, havePluginsChanged } = this.#dependencies;
    this.#pluginCheck = host.every(pluginCheckMs, () => {
      if (havePluginsChanged()) void this.#reload(file);
    });
  }

  #reportSuccess({ path }: ConfigFile, report: BootReport): void {
    const { started, stopped, reconfigured, pending } = report;
    this.#dependencies.host.log.info("Reloaded the configuration", {
      file: path,
      started: started.map(({ id }) => id),
      stopped: stopped.map(({ id }) => id),
      reconfigured,
      pending: pending.map(({ key }) => key),
    });
    this.isRefused = false;
    this.#notify(report);
  }

  #reportFailure(error: Error): void {
    if (this.#isDisposed) return;
    // This is the user's mistake, so log the remedy instead of a stack.
    const { code, remedy } = error as Partial<MycnetError>;
    this.#dependencies.host.log.error(
      "Failed to reload the configuration; keeping the previous one",
      {
        error: error.message,
        ...(code === undefined ? {} : { code, remedy }),
      },
    );
    this.isRefused = true;
    this.#notify(error);
  }

  #notify(outcome: BootReport | Error): void {
    const { host, onReload } = this.#dependencies;
    try {
      onReload?.(outcome);
    } catch (error) {
      host.log.error("onReload threw", errorFields(error));
    }
  }
}
