/** Counts what a node's process does for its jobs and runs. It needs Linux. */
import { ChangeBatch } from "../../plugins/data/shards/store/replication/change_batch.ts";
import { EngineRunner } from "../../plugins/data/shards/engines/engine_runner.ts";
import { cpuUs } from "./cpu.ts";

/** What a process has done so far. Only a shard's primary counts calls, entries and rows. */
export interface WorkCounts {
  cpuUs: number;
  /** The part of that on the event loop. The rest is mostly garbage collection and file I/O. */
  mainThreadUs: number;
  calls: number;
  entries: number;
  entryBytes: number;
  rows: number;
  syncs: number;
  writtenBytes: number;
}

/** Starts to count, and returns the command `counts`. */
export function countWork(): () => WorkCounts {
  const counts = { calls: 0, entries: 0, entryBytes: 0, rows: 0, syncs: 0 };
  const { syncData } = Deno.FsFile.prototype;
  Deno.FsFile.prototype.syncData = function () {
    counts.syncs++;
    return syncData.call(this);
  };
  const { call } = EngineRunner.prototype;
  EngineRunner.prototype.call = function (method, input, context) {
    counts.calls++;
    return call.call(this, method, input, context);
  };
  const { encode } = ChangeBatch.prototype;
  ChangeBatch.prototype.encode = function () {
    const entry = encode.call(this);
    counts.entries++;
    counts.entryBytes += entry.length;
    for (const { rows } of this.changes) counts.rows += rows.length;
    return entry;
  };
  return () => ({
    ...counts,
    cpuUs: cpuUs(),
    mainThreadUs: parseInt(Deno.readTextFileSync(`/proc/self/task/${Deno.pid}/schedstat`)) / 1000,
    writtenBytes: Number(/^wchar: (\d+)/m.exec(Deno.readTextFileSync("/proc/self/io"))![1]),
  });
}

/** Returns the time that all cores of the machine have spent so far, in µs. */
export function machineTimes(): { readonly busyUs: number; readonly idleUs: number } {
  const usPerTick = 10_000;
  const [line] = Deno.readTextFileSync("/proc/stat").split("\n");
  const [user, nice, system, idle, ioWait, irq, softIrq] = line.split(/ +/).slice(1).map(Number);
  return {
    busyUs: (user + nice + system + irq + softIrq) * usPerTick,
    idleUs: (idle + ioWait) * usPerTick,
  };
}
