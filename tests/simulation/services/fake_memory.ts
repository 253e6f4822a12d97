/** Memory that a test controls, for `Host.memory`. */
import type { MemoryUsage } from "../../../core/kernel/host.ts";
import { mebibyte } from "../../../core/kit/byte_size.ts";

/** The memory of a simulated process with a limit of 400 MiB. */
export class FakeMemory {
  liveMiB = 100;
  garbageMiB = 0;
  /** Freed, but kept by the allocator. */
  keptMiB = 0;
  collections = 0;

  measure(): MemoryUsage {
    const heapBytes = (this.liveMiB + this.garbageMiB) * mebibyte;
    return { heapBytes, residentBytes: heapBytes + this.keptMiB * mebibyte };
  }

  collectGarbage(): void {
    this.collections++;
    this.garbageMiB = 0;
  }
}
