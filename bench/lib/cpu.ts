/** Processor time: unlike calls a second, it hardly moves with what else the machine does. */
import process from "node:process";
import type { Program } from "./program.ts";

/** What this process has used so far, of user and system time, all threads together, in µs. */
export function cpuUs(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

/** What `work` made `programs` use, in µs each, and what it gave. Programs answer `cpu` with {@linkcode cpuUs}. */
export async function cpuOf<T>(
  programs: readonly Program[],
  work: () => Promise<T>,
): Promise<{ readonly result: T; readonly us: readonly number[] }> {
  const all = () => Promise.all(programs.map((it) => it.ask<number>("cpu")));
  const before = await all();
  const result = await work();
  const after = await all();
  return { result, us: after.map((it, i) => it - before[i]) };
}

/** Returns the CPU time of these programs' threads whose names start with `prefix`, in µs. */
export function threadCpuUs(programs: readonly Pick<Program, "pid">[], prefix = ""): number {
  let ns = 0;
  for (const { pid } of programs) {
    for (const { name } of Deno.readDirSync(`/proc/${pid}/task`)) {
      const read = (file: string): string =>
        Deno.readTextFileSync(`/proc/${pid}/task/${name}/${file}`);
      try {
        if (read("comm").startsWith(prefix)) ns += parseInt(read("schedstat"));
      } catch {
        // The thread has ended.
      }
    }
  }
  return ns / 1000;
}

/** Returns the CPU time of this process's children that have ended, in µs. */
export function endedChildrenUs(): number {
  return statusOf(Deno.pid).endedUs;
}

function statusOf(pid: number): { pid: number; parent: number; endedUs: number } {
  const usPerTick = 10_000;
  const fields = Deno.readTextFileSync(`/proc/${pid}/stat`).split(") ").at(-1)!.split(" ");
  const endedUs = (Number(fields[13]) + Number(fields[14])) * usPerTick;
  return { pid, parent: Number(fields[1]), endedUs };
}

/** Returns the CPU time of these programs and all their descendants, also ended ones, in µs. */
export function treeCpuUs(programs: readonly Pick<Program, "pid">[]): number {
  const processes = [...Deno.readDirSync("/proc")].flatMap(({ name }) => {
    if (!/^\d+$/.test(name)) return [];
    try {
      return [statusOf(Number(name))];
    } catch {
      return []; // The process has ended.
    }
  });
  const tree = processes.filter(({ pid }) => programs.some((it) => it.pid === pid));
  let us = 0;
  for (const member of tree) {
    tree.push(...processes.filter((it) => it.parent === member.pid));
    try {
      us += member.endedUs + threadCpuUs([member]);
    } catch (error) {
      if (!(error instanceof Deno.errors.NotFound)) throw error;
    }
  }
  return us;
}
