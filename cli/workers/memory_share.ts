/** Divides a memory limit among a node and its workers. */
import { totalmem } from "node:os";
import { mebibyte, minMemoryLimitBytes, MycnetError, parseByteSize } from "../../core/mod.ts";
import type { CliIo } from "../io.ts";
import { memoryEnvironment } from "../memory_flags.ts";

/** The memory of each process. */
export interface MemoryShare {
  /** The value of `--memory-limit`. */
  readonly limit: string;
  /** The variables that make the process fit. */
  readonly environment: Readonly<Record<string, string>>;
}

/**
 * Returns an equal share of the configured limit, or of the available memory if that is less.
 * @param availableBytes the memory of the container, or else of the machine.
 * @throws `usage` if a node cannot run in such a share.
 */
export function memoryShare(
  processes: number,
  configured: string | number | undefined,
  availableBytes: number,
  env: CliIo["env"],
): MemoryShare {
  const configuredBytes = typeof configured === "string" ? parseByteSize(configured) : configured;
  if (configured !== undefined && configuredBytes === undefined) {
    const message = `the memory limit ${JSON.stringify(configured)} is no size such as "4Gi"`;
    throw new MycnetError("usage", message);
  }
  const totalBytes = Math.min(configuredBytes ?? Infinity, availableBytes);
  const shareMiB = Math.floor(totalBytes / processes / mebibyte);
  if (shareMiB * mebibyte < minMemoryLimitBytes) {
    const message = `--workers: each of ${processes} processes would get ${shareMiB} MiB of ` +
      `memory, and needs at least ${minMemoryLimitBytes / mebibyte}`;
    throw new MycnetError("usage", message, { remedy: "Run fewer workers, or raise the limit." });
  }
  const limit = `${shareMiB}Mi`;
  // As for a single node, the flags are worth their CPU time only under a limit.
  if (totalBytes >= totalmem()) return { limit, environment: {} };
  // The launcher has set flags for the whole container. Any other value is the user's.
  const ofLauncher = memoryEnvironment(availableBytes);
  const flags = Object.entries(memoryEnvironment(shareMiB * mebibyte))
    .filter(([name]) => (env(name) ?? ofLauncher[name]) === ofLauncher[name]);
  return { limit, environment: Object.fromEntries(flags) };
}
