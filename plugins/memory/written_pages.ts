/**
 * Tracks which pages of a memory were written since the last scan.
 *
 * Linux 6.7 and later support this without privileges. A range is registered with a userfaultfd for
 * asynchronous write protection, which the kernel lifts at the first write to a page. The ioctl
 * PAGEMAP_SCAN lists those pages and protects them again in one step
 * (Documentation/admin-guide/mm/pagemap.rst). Elsewhere the memory is compared with a copy.
 */
import { Buffer } from "node:buffer";
import { pageBytes } from "@mycnet/protocols/pages";
import { isDeno } from "../../core/mod.ts";

const calls = {
  syscall: { parameters: ["i64", "i64"], result: "i32" },
  open: { parameters: ["buffer", "i32"], result: "i32" },
  close: { parameters: ["i32"], result: "i32" },
  ioctl: { parameters: ["i32", "u64", "buffer"], result: "i32" },
  getpagesize: { parameters: [], result: "i32" },
} as const;

const requests = {
  UFFDIO_API: 0xc018aa3fn,
  UFFDIO_REGISTER: 0xc020aa00n,
  UFFDIO_WRITEPROTECT: 0xc018aa06n,
  PAGEMAP_SCAN: 0xc0606610n,
};
const userfaultfd = { x86_64: 323n, aarch64: 282n };
const closeOnExec = 0x80000;
/** O_CLOEXEC, O_NONBLOCK, and UFFD_USER_MODE_ONLY, which needs no privilege. */
export const userfaultFlags = 0x80801n;
const apiVersion = 0xaan;
/** UFFD_FEATURE_PAGEFAULT_FLAG_WP, WP_HUGETLBFS_SHMEM, WP_UNPOPULATED and WP_ASYNC. */
const features = 1n | 1n << 12n | 1n << 13n | 1n << 15n;
const registerModeWp = 2n;
const protectModeWp = 1n;
/** PM_SCAN_CHECK_WPASYNC, with and without PM_SCAN_WP_MATCHING. */
const scanFlags = { reset: 3n, peek: 2n };
/** `peek` leaves the pages unprotected: they cost no further fault, and the next scan has them too. */
export type ScanMode = keyof typeof scanFlags;
const pageIsWritten = 2n;
/** The maximum number of ranges from one scan. */
const maxRanges = 4096;

const addressOf = (view: ArrayBufferView) =>
  BigInt(Deno.UnsafePointer.value(Deno.UnsafePointer.of(view as Uint8Array<ArrayBuffer>)));

/** Uses the kernel to track writes to a memory range of a process. */
export class WrittenPages implements Disposable {
  readonly #libc = Deno.dlopen("libc.so.6", calls);
  readonly #owned: DisposableStack;
  readonly #pagemap: number;
  readonly #start: bigint;
  readonly #end: bigint;
  /** `struct page_region`: start, end, categories. */
  readonly #ranges = new BigUint64Array(3 * maxRanges);

  /** Watches page-aligned bytes of this process. @throws saying what is missing for that. */
  static of(memory: Uint8Array): WrittenPages {
    if (!isDeno) throw new Error("Deno");
    if (Deno.build.os !== "linux") throw new Error("Linux 6.7 or later");
    if (Deno.permissions.querySync({ name: "ffi" }).state !== "granted") {
      throw new Error("the --allow-ffi permission");
    }
    const libc = Deno.dlopen("libc.so.6", calls);
    const descriptor = libc.symbols.syscall(userfaultfd[Deno.build.arch], userfaultFlags);
    libc.close();
    if (descriptor < 0) {
      throw new Error(
        "the userfaultfd system call, which a container's seccomp profile must allow",
      );
    }
    return new WrittenPages(descriptor, "self", addressOf(memory), memory.length);
  }

  /**
   * Starts tracking.
   * @param descriptor a new userfaultfd of that process. It is closed on disposal, or if the
   * constructor throws.
   * @throws naming the missing requirement.
   */
  constructor(descriptor: number, pid: number | "self", start: bigint, length: number) {
    const { open, close, getpagesize } = this.#libc.symbols;
    using owned = new DisposableStack();
    owned.defer(() => this.#libc.close());
    owned.adopt(descriptor, close);
    if (getpagesize() !== pageBytes) throw new Error("a kernel with 4 KiB pages");
    this.#start = start;
    this.#end = start + BigInt(length);
    const range = [start, BigInt(length)];
    this.#ioctl(descriptor, "UFFDIO_API", BigUint64Array.of(apiVersion, features, 0n));
    this.#ioctl(descriptor, "UFFDIO_REGISTER", BigUint64Array.of(...range, registerModeWp, 0n));
    this.#ioctl(descriptor, "UFFDIO_WRITEPROTECT", BigUint64Array.of(...range, protectModeWp));
    this.#pagemap = open(new TextEncoder().encode(`/proc/${pid}/pagemap\0`), closeOnExec);
    if (this.#pagemap < 0) throw new Error(`permission to read /proc/${pid}/pagemap`);
    owned.adopt(this.#pagemap, close);
    this.#owned = owned.move();
  }

  /** The pages that were written since the last reset, ascending, from `firstPage` on. */
  take(mode: ScanMode = "reset", firstPage = 0): number[] {
    if (this.#owned.disposed) throw new Error("the pages are no longer tracked");
    const pages: number[] = [];
    const ranges = this.#ranges;
    const start = Number(this.#start);
    // `struct pm_scan_arg`. The kernel writes to the fifth field where it has stopped.
    const scan = BigUint64Array.of(
      ...[
        96n,
        scanFlags[mode],
        this.#start + BigInt(firstPage * pageBytes),
        this.#end,
        0n,
        addressOf(ranges),
        BigInt(maxRanges),
        0n,
      ],
      ...[0n, pageIsWritten, 0n, pageIsWritten],
    );
    for (; scan[2] < this.#end; scan[2] = scan[4]) {
      const count = this.#ioctl(this.#pagemap, "PAGEMAP_SCAN", scan);
      for (let at = 0; at < 3 * count; at += 3) {
        const end = (Number(ranges[at + 1]) - start) / pageBytes;
        for (let page = (Number(ranges[at]) - start) / pageBytes; page < end; page++) {
          pages.push(page);
        }
      }
    }
    return pages;
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  #ioctl(descriptor: number, name: keyof typeof requests, words: BigUint64Array<ArrayBuffer>) {
    const result = this.#libc.symbols.ioctl(
      descriptor,
      requests[name],
      new Uint8Array(words.buffer),
    );
    if (result < 0) throw new Error(`Linux 6.7 or later (${name} failed)`);
    return result;
  }
}

/** The pages in which a memory differs from a copy of it, ascending. The copy is left as it is. */
export function changedPages(memory: Uint8Array, copy: Uint8Array): number[] {
  const differs = (at: number, length: number) =>
    Buffer.compare(memory.subarray(at, at + length), copy.subarray(at, at + length)) !== 0;
  // A call costs as much as comparing a page, and most pages are equal.
  const stride = 16 * pageBytes;
  const pages: number[] = [];
  for (let from = 0; from < memory.length; from += stride) {
    if (!differs(from, stride)) continue;
    for (let at = from; at < from + stride; at += pageBytes) {
      if (differs(at, pageBytes)) pages.push(at / pageBytes);
    }
  }
  return pages;
}
