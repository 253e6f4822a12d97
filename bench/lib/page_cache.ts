/** Puts files into the system's page cache, or takes them out. Some machines soon evict idle pages. */
import { need } from "./comparison.ts";

/** Reads the files below a folder whose paths match a pattern of `find`. */
export async function cacheFiles(folder: string, pattern: string): Promise<void> {
  await runForEach(folder, pattern, ["dd", "if={}", "of=/dev/null", "bs=1M"]);
}

/** Evicts those files, so that their next reads go to the disk. */
export async function evictFiles(folder: string, pattern: string): Promise<void> {
  await runForEach(folder, pattern, ["dd", "if={}", "iflag=nocache", "count=0"]);
}

function runForEach(folder: string, pattern: string, command: string[]): Promise<unknown> {
  const find = ["find", folder, "-ignore_readdir_race", "-path", pattern, "-size", "+1M"];
  return need([...find, "-exec", ...command, ";"], "apt-get install findutils coreutils");
}
