/**
 * Loads the modules of users' plugins.
 *
 * Deno keeps the outcome of an import by its URL, also a failure. So a file that was missing or
 * broken is imported under a new URL. Once its plugin has run, the URL stays: a new module would be
 * another plugin, which each reload would restart.
 */
import { fileURLToPath } from "node:url";
import { type Host, importModule, MycnetError, raceTimeout, textOf } from "../../mod.ts";

/** The timeout for loading a user's plugin, in ms. */
const loadTimeoutMs = 30_000;
/** A local file in the message of a failed import, such as one that the module imports. */
const fileUrlPattern = /file:\/\/[^\s"']+?\.[cm]?[jt]sx?(?!\w)/g;

/** One local module. */
class ModuleFile {
  /** True once a configuration with its plugin has been applied. */
  hasRun = false;
  readonly #url: string;
  #attempt = 0;
  #hasFailed = false;
  /** The versions of its file, and of those that its error has named, before the last attempt. */
  #versions = new Map<string, string | undefined>();

  constructor(url: string) {
    this.#url = url;
  }

  /** True if another attempt might load other code. */
  get hasChanged(): boolean {
    return !this.hasRun && this.#versions.entries().some(([url, it]) => versionOf(url) !== it);
  }

  async import(): Promise<unknown> {
    if (this.#hasFailed || this.hasChanged) this.#attempt++;
    this.#hasFailed = false;
    const urls = this.hasRun ? [] : [this.#url, ...this.#versions.keys()];
    this.#versions = new Map(urls.map((it) => [it, versionOf(it)]));
    const fragment = this.#attempt === 0 ? "" : `#attempt-${this.#attempt}`;
    try {
      return await importModule(this.#url + fragment);
    } catch (error) {
      this.#hasFailed = true;
      // The version that the import saw is unknown, so such a file counts as changed once.
      for (const url of textOf(error).match(fileUrlPattern) ?? []) {
        this.#versions.getOrInsert(url, undefined);
      }
      throw error;
    }
  }
}

/** By URL. All nodes of a process share it, as they share Deno's modules. */
const moduleFiles = new Map<string, ModuleFile>();

/** The modules of one attempt to apply a configuration. */
export class PluginModules {
  readonly #host: Host;
  readonly #files = new Set<ModuleFile>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** True if the file of a plugin that has never run has changed since it was loaded. */
  get haveChanged(): boolean {
    return this.#files.values().some((it) => it.hasChanged);
  }

  /** Loads a module with a timeout. One that awaits the node at its top level would never finish. */
  readonly load = async (specifier: string): Promise<unknown> => {
    return await raceTimeout(this.#host, loadTimeoutMs, this.#import(specifier), () => {
      throw new MycnetError(
        "plugin_setup_timeout",
        `the module did not load within ${loadTimeoutMs} ms; check its top-level awaits`,
      );
    });
  };

  /** Call this when the configuration has been applied. */
  markRunning(): void {
    for (const file of this.#files) file.hasRun = true;
  }

  #import(specifier: string): Promise<unknown> {
    if (!specifier.startsWith("file:")) return importModule(specifier);
    const file = moduleFiles.getOrInsertComputed(specifier, () => new ModuleFile(specifier));
    this.#files.add(file);
    return file.import();
  }
}

/** Returns a text that changes with a file. It prompts for no permission. */
function versionOf(url: string): string {
  try {
    const path = fileURLToPath(url);
    if (Deno.permissions.querySync({ name: "read", path }).state !== "granted") return "unreadable";
    // Not `Deno.statSync`, which would fail a simulation that declares a plugin by its path.
    const { size, mtimeMs, ctimeMs } = globalThis.process.getBuiltinModule("node:fs").statSync(
      path,
    );
    return `${size} ${mtimeMs} ${ctimeMs}`;
  } catch {
    return "missing";
  }
}
