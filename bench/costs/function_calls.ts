/** Counts this process's function calls with V8's precise coverage. */
import { Session } from "node:inspector/promises";

const rootUrl = new URL("../../", import.meta.url).href;
/** Matches a file in Deno's cache of npm, where a package's name is followed by its version. */
const packageUrl = /^file:.*\/((?:@[^/]+\/)?[^/]+)\/\d+\.\d+\.\d+[^/]*\//;

/** Returns a script's path in the repository, or its package. Benchmarks and Deno have neither. */
function sourceOf(url: string): string | undefined {
  if (url.startsWith(`${rootUrl}bench/`)) return undefined;
  if (url.startsWith(rootUrl)) return url.slice(rootUrl.length);
  return packageUrl.exec(url)?.[1];
}

/**
 * Starts to count, which slows the process for good.
 * @returns a function that returns the calls since its previous call, by source file.
 */
export async function countFunctionCalls(): Promise<() => Promise<Record<string, number>>> {
  const session = new Session();
  session.connect();
  await session.post("Profiler.enable");
  await session.post("Profiler.startPreciseCoverage", { callCount: true });
  return async () => {
    const { result } = await session.post("Profiler.takePreciseCoverage");
    const calls: Record<string, number> = {};
    for (const { url, functions } of result) {
      const source = sourceOf(url);
      if (source === undefined) continue;
      for (const { ranges } of functions) calls[source] = (calls[source] ?? 0) + ranges[0].count;
    }
    return calls;
  };
}
