/** The memory that all send queues of a node share, or all of its backlogs. */

const maxBytes = 128 * 1024 * 1024;

/** Counts the bytes in use. Its users drop values when it is exceeded. */
export class MemoryBudget {
  usedBytes = 0;
  /** An eighth of the node's memory limit, and at most 128 MiB. */
  readonly limitBytes: number;

  constructor(memoryLimitBytes: number = Infinity) {
    this.limitBytes = Math.min(maxBytes, memoryLimitBytes / 8);
  }

  get excessBytes(): number {
    return Math.max(0, this.usedBytes - this.limitBytes);
  }

  get isExceeded(): boolean {
    return this.usedBytes > this.limitBytes;
  }

  get isHalfUsed(): boolean {
    return this.usedBytes > this.limitBytes / 2;
  }
}
