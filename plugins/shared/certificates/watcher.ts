/**
 * Reloads credential files while the node runs.
 *
 * A check is triggered by an event of one of the files, and by a poll every few seconds. The poll is
 * needed because a symlink swap, which is how orchestrators replace secrets, may fire no event.
 *
 * A check reads all three files, and publishes them only if they have changed and match each other.
 * They do not match while they are being written one by one. Mismatched files are therefore
 * ignored, and logged once, at the next poll at the earliest.
 *
 * A poll skips reading if the files' metadata was the same at the last two polls. Two are needed
 * because timestamps are coarse: a file can change again within one tick.
 */
import {
  type Credentials,
  FileWatch,
  type Host,
  MycnetError,
  sameRaw,
  textOf,
  type Timer,
} from "../../../core/mod.ts";
import {
  checkCredentials,
  type CredentialPaths,
  type LoadedCredentials,
  readCredentials,
  sameCredentials,
} from "./credentials.ts";

/** The polling interval, in ms. */
export const rereadPeriodMs: number = 5000;
/** How long after an event the files are read, so that writers may finish, in ms. */
const settleMs = 100;

/** Options of {@linkcode watchCredentials}. */
export interface WatcherOptions {
  readonly paths: CredentialPaths;
  readonly host: Host;
  /** Returns a reason if the new credentials must not replace the old ones. */
  readonly refuse?: (next: LoadedCredentials) => string | undefined;
}

/**
 * Credentials that are reloaded when their files change. Created by {@linkcode watchCredentials}.
 */
export interface CredentialWatcher extends AsyncDisposable {
  /** The latest valid credentials. */
  readonly current: LoadedCredentials;
  /** Why the files are not in use; undefined if they are. */
  readonly problem: string | undefined;
  /** Runs after each change. */
  onChange(changed: (loaded: LoadedCredentials) => void): Disposable;
  /** Reads and checks other files, for `switchTo`. @throws if they cannot be used. */
  prepare(paths: CredentialPaths): Promise<void>;
  /** Uses the prepared files, or those that were in use before them. False for any others. */
  switchTo(paths: CredentialPaths): boolean;
}

/** Reads and checks credential files. @throws `identity_missing` or `identity_invalid`. */
export async function loadAccepted(
  { paths, host, refuse }: WatcherOptions,
): Promise<LoadedCredentials> {
  const loaded = checkCredentials(await readCredentials(paths), paths, host.wallTime());
  const refusal = refuse?.(loaded);
  if (refusal !== undefined) throw new MycnetError("identity_invalid", refusal);
  return loaded;
}

/**
 * Reads the files and watches them. @throws as {@linkcode readCredentials} and
 * {@linkcode checkCredentials}.
 */
export async function watchCredentials(options: WatcherOptions): Promise<CredentialWatcher> {
  const { paths, host } = options;
  const credentials = await readCredentials(paths);
  return new Watcher(options, checkCredentials(credentials, paths, host.wallTime()));
}

/** Metadata that changes when a file is written or replaced. Empty if it cannot be read. */
function stampOf(path: string): Promise<string> {
  return Deno.stat(path).then(
    ({ dev, ino, size, mtime, ctime }) => [dev, ino, size, Number(mtime), Number(ctime)].join(":"),
    () => "",
  );
}

class Watcher implements CredentialWatcher {
  current: LoadedCredentials;
  #options: WatcherOptions;
  readonly #subscribers = new Set<(loaded: LoadedCredentials) => void>();
  readonly #pollTimer: Timer;
  #prepared: readonly { paths: CredentialPaths; loaded: LoadedCredentials }[] = [];
  readonly #watch: FileWatch;
  #settling: Timer | undefined;
  #checking: Promise<void> | undefined;
  #problem = "";
  /** The files' metadata at the last two polls. */
  #stamps: readonly string[] = [];
  #disposed = false;

  constructor(options: WatcherOptions, loaded: LoadedCredentials) {
    this.#options = options;
    this.current = loaded;
    this.#pollTimer = options.host.every(rereadPeriodMs, () => void this.#check(true));
    this.#watch = new FileWatch(this.#files, () => this.#checkSoon(), (error) => {
      options.host.log.debug("Cannot watch the credential files; polling instead", {
        error: textOf(error),
      });
    });
  }

  get problem(): string | undefined {
    return this.#problem || undefined;
  }

  onChange(changed: (loaded: LoadedCredentials) => void): Disposable {
    const subscriber = (loaded: LoadedCredentials) => changed(loaded);
    this.#subscribers.add(subscriber);
    return { [Symbol.dispose]: () => void this.#subscribers.delete(subscriber) };
  }

  async prepare(paths: CredentialPaths): Promise<void> {
    if (sameRaw(paths, this.#options.paths)) return;
    const loaded = await loadAccepted({ ...this.#options, paths });
    this.#prepared = [{ paths, loaded }, { paths: this.#options.paths, loaded: this.current }];
  }

  switchTo(paths: CredentialPaths): boolean {
    if (sameRaw(paths, this.#options.paths)) return true;
    const loaded = this.#prepared.find((it) => sameRaw(it.paths, paths))?.loaded;
    if (loaded === undefined) return false;
    this.#options = { ...this.#options, paths };
    this.current = loaded;
    for (const subscriber of [...this.#subscribers]) this.#notify(subscriber, loaded);
    this.#checkSoon();
    return true;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#disposed) return;
    this.#disposed = true;
    this.#pollTimer[Symbol.dispose]();
    this.#settling?.[Symbol.dispose]();
    this.#subscribers.clear();
    await this.#checking;
    await this.#watch[Symbol.asyncDispose]();
  }

  get #files(): string[] {
    const { certPath, keyPath, caCertPath } = this.#options.paths;
    return [certPath, keyPath, caCertPath];
  }

  #checkSoon(): void {
    if (this.#disposed) return;
    this.#settling ??= this.#options.host.after(settleMs, () => {
      this.#settling = undefined;
      void this.#check(false);
    });
  }

  /**
   * Runs one check at a time; the next poll sees what it misses.
   * @param patient true if writers have had time to finish, so that invalid files are logged.
   */
  #check(patient: boolean): Promise<void> {
    if (this.#disposed) return Promise.resolve();
    return this.#checking ??= this.#read(patient).finally(() => this.#checking = undefined);
  }

  async #read(patient: boolean): Promise<void> {
    const { paths, host, refuse } = this.#options;
    if (patient && await this.#isUnchanged()) return;
    await this.#watch.renew(this.#files);
    try {
      const credentials: Credentials = await readCredentials(paths);
      if (paths !== this.#options.paths) return; // A reload has named other files meanwhile.
      if (this.#disposed || sameCredentials(credentials, this.current.credentials)) {
        this.#problem = "";
        return;
      }
      const loaded = checkCredentials(credentials, paths, host.wallTime());
      const refusal = refuse?.(loaded);
      if (refusal !== undefined) return this.#logProblem(refusal);
      this.#problem = "";
      this.current = loaded;
      host.log.info("Loaded new credentials", {
        expiresAt: new Date(loaded.expiresAt).toISOString(),
      });
      for (const subscriber of [...this.#subscribers]) this.#notify(subscriber, loaded);
    } catch (error) {
      if (patient) this.#logProblem(textOf(error));
    }
  }

  async #isUnchanged(): Promise<boolean> {
    const stamp = (await Promise.all(this.#files.map(stampOf))).join();
    const [last, before] = this.#stamps;
    this.#stamps = [stamp, last];
    // Rejected files are read again: a certificate that is not valid yet becomes valid with time.
    return stamp === last && stamp === before && this.#problem === "";
  }

  #notify(subscriber: (loaded: LoadedCredentials) => void, loaded: LoadedCredentials): void {
    try {
      subscriber(loaded);
    } catch (error) {
      this.#options.host.log.error("Credentials subscriber threw", {
        error: textOf(error),
      });
    }
  }

  /** Logs each distinct problem once, not at every poll. */
  #logProblem(problem: string): void {
    if (problem === this.#problem) return;
    this.#problem = problem;
    this.#options.host.log.warn("New credentials are invalid; keeping the old ones", {
      problem,
    });
  }
}
