/**
 * Tracks QEMU's writes to guest memory with the kernel's help.
 *
 * This needs a userfaultfd created by QEMU itself, and QEMU has no command for that. So QEMU is
 * stopped with ptrace while it waits in a system call, made to repeat that instruction as
 * userfaultfd(2), and given its registers back. A parent may do this without privileges.
 */
import type { Host } from "../../../../core/mod.ts";
import { userfaultFlags, WrittenPages } from "../../written_pages.ts";
import { callNumbers, type Linux } from "./linux.ts";

const [SINGLESTEP, GETREGS, SETREGS, DETACH, SEIZE, INTERRUPT] = [9, 12, 13, 17, 0x4206, 0x4207];
/** Indexes into `struct user_regs_struct`. */
const [rax, rdi, origRax, rip] = [10, 14, 15, 16];
const syscallInstructionBytes = 2n;
/** Arguments of waitid(2): wait until one process stops or exits, and leave it for Deno to reap. */
const [P_PID, WSTOPPED, WEXITED, WNOWAIT] = [1, 2, 4, 0x1000000];
const maxTries = 200;

/** Tracks the dirty pages of a child process. */
export interface Watch extends Disposable {
  /**
   * Returns the pages written since the last call. @throws if the child has died, since they are
   * then unknown.
   */
  take(): number[];
}

/**
 * Tracks writes to a memory file that a child has mapped. @throws an error naming the missing
 * prerequisite.
 */
export async function watchChild(
  { linux, host }: { readonly linux: Linux; readonly host: Host },
  pid: number,
  file: string,
  bytes: number,
): Promise<Watch> {
  const line = linux.proc(`${pid}/maps`).split("\n").find((it) => it.includes(`/memfd:${file} `))!;
  const start = BigInt(`0x${line.slice(0, line.indexOf("-"))}`);
  using child = linux.own(linux.call("pidfd_open", pid));
  let fd: number | undefined;
  for (let tries = 0; (fd = userfaultIn(linux, pid)) === undefined; tries++) {
    if (tries === maxTries) throw new Error("could not stop QEMU in a system call");
    await host.sleep(5);
  }
  const written = new WrittenPages(linux.call("pidfd_getfd", child.fd, fd), pid, start, bytes);
  return {
    take() {
      const pages = written.take();
      // A scan of memory that is being unmapped may lack pages, which would spoil the backup.
      if (linux.isDying(pid)) throw new Error("QEMU exited");
      return pages;
    },
    [Symbol.dispose]: () => written[Symbol.dispose](),
  };
}

/**
 * Creates a userfaultfd in the child and returns its number there. Undefined if the child was not
 * in a system call.
 */
function userfaultIn(linux: Linux, pid: number): number | undefined {
  const trace = (request: number, data: BigInt64Array<ArrayBuffer> | 0 = 0) =>
    linux.call("ptrace", request, pid, 0, data);
  const stopBy = (request: number) => {
    const registers = new BigInt64Array(27);
    trace(request);
    linux.call("waitid", P_PID, pid, new Uint8Array(128), WSTOPPED | WEXITED | WNOWAIT);
    trace(GETREGS, registers);
    return registers;
  };
  using undo = new DisposableStack();
  trace(SEIZE);
  undo.defer(() => void trace(DETACH));
  const saved = stopBy(INTERRUPT);
  if (saved[origRax] < 0n) return undefined;
  undo.defer(() => void trace(SETREGS, saved));
  const changed = saved.slice();
  changed[rax] = BigInt(callNumbers.userfaultfd);
  changed[rdi] = userfaultFlags;
  changed[rip] -= syscallInstructionBytes;
  changed[origRax] = -1n; // Or the kernel would restart the call that was interrupted.
  trace(SETREGS, changed);
  const after = stopBy(SINGLESTEP);
  if (after[rip] !== saved[rip]) return undefined;
  if (after[rax] < 0n) throw new Error(`userfaultfd failed with errno ${-after[rax]}`);
  return Number(after[rax]);
}
