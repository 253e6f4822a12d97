/** The start of the commands that `init` and `join` suggest. */
import { relative } from "node:path";
import { fileURLToPath } from "node:url";
import type { Invocation } from "./program.ts";

/** Returns {@linkcode Invocation.command}. A user of `deno run` may have no `mycnet` command. */
export function typedCommand({ entry, launcherPid }: Invocation, cwd: string): string | undefined {
  if (Deno.build.standalone || launcherPid !== undefined) return undefined;
  if (!entry.startsWith("file:")) {
    return `deno run -A ${
      entry.replace(/^.*\/(@mycnet\/runtime)\/([^/]+)\/mod\.ts$/, "jsr:$1@$2")
    }`;
  }
  const path = relative(cwd, fileURLToPath(entry));
  return `deno run -A ${/^[\w@./\\:-]+$/.test(path) ? path : `"${path}"`}`;
}
