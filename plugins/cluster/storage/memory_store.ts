/** A store that keeps its files in memory: for tests, and for nodes that have no folder. */
import {
  type FilePart,
  MycnetError,
  type ReservedFile,
  type Store,
  storeLimits,
} from "../../../core/mod.ts";

/** An in-memory store for tests and nodes without a folder. Operations take effect immediately. */
export class MemoryStore implements Store {
  readonly id: string;
  readonly isInMemory = true;
  readonly #files = new Map<string, Uint8Array<ArrayBuffer>>();
  readonly #reserved = new Set<string>();

  /** @param id the instance id of its plugin. */
  constructor(id: string) {
    this.id = id;
  }

  locate(name: string): string {
    return `memory:${name}`;
  }

  read(name: string, part?: FilePart): Promise<Uint8Array | undefined> {
    return this.#do(
      name,
      () => this.#files.get(name)?.slice(part?.offset, part && part.offset + part.length),
    );
  }

  write(name: string, bytes: Uint8Array): Promise<void> {
    return this.#do(name, () => void this.#make(name, bytes.length).set(bytes));
  }

  append(name: string, bytes: Uint8Array): Promise<void> {
    return this.#do(name, () => {
      const present = this.#files.get(name) ?? new Uint8Array();
      const joined = this.#make(name, present.length + bytes.length);
      joined.set(present);
      joined.set(bytes, present.length);
    });
  }

  sync(name: string): Promise<void> {
    return this.#do(name, () => {});
  }

  reserve(name: string, size: number): Promise<ReservedFile> {
    return this.#do(name, () => {
      if (this.#reserved.has(name)) throw new MycnetError("already_exists", `${name} is in use`);
      const present = this.#files.get(name) ?? new Uint8Array();
      const file = this.#make(name, Math.max(size, present.length));
      file.set(present);
      this.#reserved.add(name);
      return this.#opened(name, file);
    });
  }

  remove(name: string): Promise<void> {
    return this.#do(name, () => void this.#files.delete(name));
  }

  list(): Promise<readonly string[]> {
    return Promise.resolve([...this.#files.keys()].sort());
  }

  #opened(name: string, file: Uint8Array): ReservedFile {
    let isOpen = true;
    return {
      size: file.length,
      write: (offset, bytes) =>
        this.#do(name, () => {
          if (!isOpen) throw new MycnetError("closed", `${name} was closed`);
          if (!(offset >= 0 && offset + bytes.length <= file.length)) {
            const why = `offset: ${bytes.length} bytes at ${offset} do not fit in a file of ` +
              `${file.length} bytes`;
            throw new MycnetError("invalid_argument", why);
          }
          file.set(bytes, offset);
        }),
      [Symbol.asyncDispose]: () => {
        if (isOpen) this.#reserved.delete(name);
        isOpen = false;
        return Promise.resolve();
      },
    };
  }

  /** Replaces a file with zeros. @throws `too_large`. */
  #make(name: string, length: number): Uint8Array<ArrayBuffer> {
    if (length > storeLimits.maxFileBytes) {
      throw new MycnetError(
        "too_large",
        `${name} would grow to ${length} bytes, above the file size limit`,
      );
    }
    const file = new Uint8Array(length);
    this.#files.set(name, file);
    return file;
  }

  /**
   * Validates the name and runs `work` synchronously, but returns a promise like a store on disk.
   */
  #do<T>(name: string, work: () => T): Promise<T> {
    return new Promise((resolve) => {
      if (storeLimits.name.test(name)) return resolve(work());
      const why = `name: ${JSON.stringify(name)} must match ${storeLimits.name.source}`;
      throw new MycnetError("invalid_argument", why);
    });
  }
}
