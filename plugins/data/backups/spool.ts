/** A temporary copy of an uploaded backup, which a restore reads twice: first while it arrives. */
import { MycnetError, textOf } from "../../../core/mod.ts";
import type { FilePart } from "../../shared/backup/file.ts";
import { writeAll } from "../../shared/storage/state_files.ts";
import { type Disk, WriteAllowance } from "../../shared/storage/disk_reserve.ts";

const chunkBytes = 1024 * 1024;

/** An open file without a name, so that not even a crash leaves users' data behind. */
export class Spool implements AsyncDisposable {
  /** Resolves once all parts are written. Rejects if the upload or the disk fails. */
  readonly filled: Promise<void>;
  readonly #reader: Deno.FsFile;
  readonly #allowance: WriteAllowance;
  #writtenBytes = 0;
  #isFilled = false;
  /** Settles when there is more to read, or when the upload ends. */
  #changed = Promise.withResolvers<void>();

  private constructor(
    reader: Deno.FsFile,
    writer: Deno.FsFile,
    parts: AsyncIterable<FilePart>,
    dir: string | undefined,
    disk: Disk | undefined,
  ) {
    this.#allowance = new WriteAllowance(disk);
    this.#reader = reader;
    this.filled = this.#fill(writer, parts, dir);
    this.filled.catch(() => {}); // Readers get the error too.
  }

  /**
   * Starts to copy the parts.
   * @param dir the node's folder. Default: the system's temporary folder.
   * @param disk the disk of that folder, if it has a reserve.
   */
  static async of(
    parts: AsyncIterable<FilePart>,
    dir: string | undefined,
    disk?: Disk,
  ): Promise<Spool> {
    const fail = failureIn(dir);
    using opened = new DisposableStack();
    const path = await Deno.makeTempFile({ dir, prefix: "restore-" }).catch(fail);
    const reader = opened.use(await Deno.open(path).catch(fail));
    const writer = opened.use(await Deno.open(path, { write: true }).catch(fail));
    await Deno.remove(path);
    opened.move();
    return new Spool(reader, writer, parts, dir, disk);
  }

  /** Reads the file from its start, and waits for the parts that have not arrived. */
  async *read(): AsyncGenerator<Uint8Array> {
    await this.#reader.seek(0, Deno.SeekMode.Start);
    for (let readBytes = 0;;) {
      while (readBytes === this.#writtenBytes) {
        if (this.#isFilled) return await this.filled;
        await this.#changed.promise;
      }
      const chunk = new Uint8Array(Math.min(chunkBytes, this.#writtenBytes - readBytes));
      const length = await this.#reader.read(chunk);
      if (length === null) return;
      readBytes += length;
      yield chunk.subarray(0, length);
    }
  }

  /** Waits for the upload to end, and closes the file. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.filled.catch(() => {});
    this.#reader.close();
  }

  async #fill(
    writer: Deno.FsFile,
    parts: AsyncIterable<FilePart>,
    dir: string | undefined,
  ): Promise<void> {
    try {
      for await (const { bytes } of parts) {
        const refusal = this.#allowance.take(bytes.length, "a temporary copy of the file");
        if (refusal !== undefined) throw refusal;
        await writeAll(writer, bytes).catch(failureIn(dir));
        this.#writtenBytes += bytes.length;
        this.#changed.resolve();
        this.#changed = Promise.withResolvers();
      }
    } finally {
      writer.close();
      this.#isFilled = true;
      this.#changed.resolve();
    }
  }
}

function failureIn(dir: string | undefined): (cause: unknown) => never {
  return (cause) => {
    const message = `the node cannot keep a temporary copy of the file: ${textOf(cause)}`;
    const remedy = `Nothing was changed. Make room for it in ${dir ?? "the temporary folder"}.`;
    throw new MycnetError("unavailable", message, { cause, remedy });
  };
}
