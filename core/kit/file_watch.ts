/**
 * Watches single files. A node's process must never watch a folder: Deno opens and closes the file
 * of each event, and on POSIX systems that drops the locks of any SQLite database in the folder.
 */

/** Reports changes of some files. Not every change causes an event, so its owner must also poll. */
export class FileWatch implements AsyncDisposable {
  readonly #changed: () => void;
  readonly #failed: (error: unknown) => void;
  #events: Deno.FsWatcher | undefined;
  #following: Promise<void>;
  #isDisposed = false;

  /** @param failed called if a file is missing, or for lack of permission or of inotify handles. */
  constructor(paths: string[], changed: () => void, failed: (error: unknown) => void = () => {}) {
    this.#changed = changed;
    this.#failed = failed;
    this.#following = this.#follow(paths);
  }

  /** False if the watch has failed, or has no files. */
  get isActive(): boolean {
    return this.#events !== undefined;
  }

  /**
   * Watches the files that are now at `paths`. A watch stays with a file that was replaced, so call
   * this before each reading, one call at a time.
   */
  async renew(paths: string[]): Promise<void> {
    await this.#close();
    if (!this.#isDisposed) this.#following = this.#follow(paths);
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true;
    return this.#close();
  }

  #close(): Promise<void> {
    this.#events?.close();
    this.#events = undefined;
    return this.#following;
  }

  async #follow(paths: string[]): Promise<void> {
    if (paths.length === 0) return;
    try {
      this.#events = Deno.watchFs(paths, { recursive: false });
      for await (const { kind } of this.#events) {
        // The owner's own reading is an "access".
        if (kind !== "access" && !this.#isDisposed) this.#changed();
      }
    } catch (error) {
      this.#failed(error);
    } finally {
      this.#events = undefined;
    }
  }
}
