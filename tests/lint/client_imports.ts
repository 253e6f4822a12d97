/** Checks that a client does not load the code that hosts shards. */
import { resolveRelative, type ScannedFile } from "./scan.ts";
import type { Finding } from "./tree.ts";

const entries = /^plugins\/(?:.+\/plugin|catalog\/table)\.ts$/;
const hostingCode = /^plugins\/data\/shards\/(?:store|term|hosting)\//;

/** Follows the static imports of values from each plugin's entry, which every node loads. */
export function checkClientImports(files: readonly ScannedFile[]): Finding[] {
  const byPath = new Map(files.map((it) => [it.path, it]));
  const loaded = new Set(byPath.keys().filter((it) => entries.test(it)));
  const findings: Finding[] = [];
  // The loop also visits the files that it adds.
  for (const path of loaded) {
    for (const { specifier, line, typeOnly, dynamic } of byPath.get(path)?.imports ?? []) {
      if (typeOnly || dynamic || !specifier?.startsWith(".")) continue;
      const target = resolveRelative(path, specifier);
      if (hostingCode.test(target)) {
        const message = `makes a client load "${target}": move what it needs out of that folder`;
        findings.push({ path, line, message });
      } else {
        loaded.add(target);
      }
    }
  }
  return findings;
}
