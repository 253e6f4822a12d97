/** The Linux x86-64 system calls that virtual machines need and Deno does not offer. */
import { Buffer } from "node:buffer";
import { getSystemErrorName } from "node:util";
import { codeOf, MycnetError } from "../../../../core/mod.ts";

/** arch/x86/entry/syscalls/syscall_64.tbl */
export const callNumbers = {
  open: 2,
  close: 3,
  mmap: 9,
  munmap: 11,
  ioctl: 16,
  pread: 17,
  socket: 41,
  ftruncate: 77,
  ptrace: 101,
  statfs: 137,
  waitid: 247,
  fallocate: 285,
  memfd_create: 319,
  userfaultfd: 323,
  pidfd_open: 434,
  pidfd_getfd: 438,
} as const;

const symbols = {
  syscall: { parameters: ["i64", "i64", "i64", "i64", "i64", "i64", "i64"], result: "i64" },
  __errno_location: { parameters: [], result: "pointer" },
} as const;

const [O_RDWR, O_CLOEXEC, MFD_CLOEXEC] = [2, 0x80000, 1];
const [PROT_NONE, PROT_READ_WRITE] = [0, 3];
const [MAP_SHARED, MAP_PRIVATE, MAP_FIXED, MAP_ANONYMOUS] = [1, 2, 0x10, 0x20];

/** An open file. */
export interface Descriptor extends Disposable {
  readonly fd: number;
  /** The path by which a child process can open the file. */
  readonly path: string;
}

/** Files mapped contiguously into memory. */
export interface Mapping extends Disposable {
  /** Empty once it is disposed of. */
  readonly bytes: Uint8Array;
  /** Leaves the last file's pages to the page cache, so that they do not count as this process's. */
  releaseLast(): void;
}

/** Makes system calls through FFI. */
export class Linux implements Disposable {
  readonly #libc = Deno.dlopen("libc.so.6", symbols);
  readonly #errno = new Deno.UnsafePointerView(this.#libc.symbols.__errno_location()!);
  readonly #buffer = new Uint8Array(64 * 1024);
  /** Keeps a call's buffers from being garbage collected, since only their addresses are passed. */
  #arguments: readonly (number | ArrayBufferView<ArrayBuffer>)[] = [];
  #isClosed = false;

  /** Makes a system call. @throws an error whose `code` is the name of errno. */
  call(
    name: keyof typeof callNumbers,
    ...args: readonly (number | string | ArrayBufferView<ArrayBuffer>)[]
  ): number {
    if (this.#isClosed) throw new MycnetError("closed", "the vm plugin has stopped");
    this.#arguments = args.map((it) => typeof it === "string" ? Buffer.from(`${it}\0`) : it);
    const [a = 0n, b = 0n, c = 0n, d = 0n, e = 0n, f = 0n] = this.#arguments.map((it) =>
      BigInt(typeof it === "number" ? it : Deno.UnsafePointer.value(Deno.UnsafePointer.of(it)))
    );
    const result = Number(this.#libc.symbols.syscall(BigInt(callNumbers[name]), a, b, c, d, e, f));
    if (result >= 0) return result;
    const code = getSystemErrorName(-this.#errno.getInt32());
    throw Object.assign(new Error(`${name} failed with ${code}`), { code });
  }

  /** Takes ownership of a file descriptor. */
  own(fd: number): Descriptor {
    const path = `/proc/${Deno.pid}/fd/${fd}`;
    return { fd, path, [Symbol.dispose]: () => void this.call("close", fd) };
  }

  /** Opens a file to read and write. */
  open(path: string): Descriptor {
    return this.own(this.call("open", path, O_RDWR | O_CLOEXEC));
  }

  /** Whether {@linkcode open} succeeds. */
  mayOpen(path: string): boolean {
    try {
      using _file = this.open(path);
      return true;
    } catch {
      return false;
    }
  }

  /** Creates a zero-filled file in memory, which disappears with this process. */
  memoryFile(name: string, bytes = 0): Descriptor {
    const file = this.own(this.call("memfd_create", name, MFD_CLOEXEC));
    this.call("ftruncate", file.fd, bytes);
    return file;
  }

  /** Reads a whole file. */
  read({ fd }: Descriptor): Uint8Array {
    const parts: Uint8Array[] = [];
    for (let at = 0;;) {
      const count = this.call("pread", fd, this.#buffer, this.#buffer.length, at);
      if (count === 0) return Buffer.concat(parts);
      parts.push(this.#buffer.slice(0, count));
      at += count;
    }
  }

  /** Reads a file in /proc, which Deno allows only with all permissions. */
  proc(path: string): string {
    using file = this.own(this.call("open", `/proc/${path}`, O_CLOEXEC));
    return new TextDecoder().decode(this.read(file));
  }

  /** The space available to unprivileged users in a path's file system. */
  freeBytes(path: string): number {
    const statfs = new BigUint64Array(15);
    this.call("statfs", path, statfs);
    const [, blockBytes, , , available] = statfs;
    return Number(blockBytes * available);
  }

  /** Whether a process has released its memory, which is the first step of exiting. */
  isDying(pid: number): boolean {
    try {
      return parseInt(this.proc(`${pid}/statm`)) === 0;
    } catch (error) {
      return ["ENOENT", "ESRCH"].includes(codeOf(error) ?? "");
    }
  }

  /**
   * Maps the given number of bytes of each file, one after another. Each size must be whole pages.
   */
  map(files: readonly (readonly [Descriptor, number])[]): Mapping {
    const total = files.reduce((sum, [, bytes]) => sum + bytes, 0);
    const start = this.call("mmap", 0, total, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1);
    using stack = new DisposableStack();
    stack.defer(() => void this.call("munmap", start, total));
    const place = (at: number, [{ fd }, bytes]: readonly [Descriptor, number]) =>
      bytes + this.call("mmap", at, bytes, PROT_READ_WRITE, MAP_SHARED | MAP_FIXED, fd);
    let lastAt = start;
    for (const file of files.slice(0, -1)) lastAt = place(lastAt, file);
    // Unlike MADV_DONTNEED, mapping a file again also frees its page tables.
    const mapLast = (): void => void place(lastAt, files.at(-1)!);
    mapLast();
    const pointer = Deno.UnsafePointer.create(BigInt(start))!;
    const buffer = Deno.UnsafePointerView.getArrayBuffer(pointer, total);
    // Detach the buffer, so that a stale view throws instead of causing a segmentation fault.
    stack.defer(() => void buffer.transfer(0));
    return Object.assign(stack.move(), { bytes: new Uint8Array(buffer), releaseLast: mapLast });
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    this.#libc.close();
  }
}
