/**
 * The modules that Node.js imports for the entry points. Where an entry point cannot run, they have
 * its export names, so an import succeeds: definitions work, and every other export throws a
 * one-line error when called.
 */

const oldestNode = 24;
const denoEntries: readonly string[] = ["cli.ts", "simulation.ts"];

function refusal(message: string): string {
  return `function refuse() {
  const error = Object.assign(new Error(${message}), { code: "needs_deno" });
  error.stack = String(error);
  throw error;
}`;
}

async function namesOf(path: string): Promise<string[]> {
  return Object.keys(await import(new URL(`../${path}`, import.meta.url).href));
}

/** Returns the source of the module for an entry point. It belongs one folder below service.js. */
export async function nodeEntry(entry: string): Promise<string> {
  const portable = await namesOf("service.ts");
  const names = await namesOf(entry);
  const shared = names.filter((it) => portable.includes(it));
  const others = names.filter((it) => !portable.includes(it));
  const name = entry.replace(/\.ts$/, "");
  const oldNode =
    `"mycnet needs Deno, or Node.js ${oldestNode} or later, and this is Node.js " + ` +
    'process.versions.node + ". Upgrade it, or call services with @mycnet/client."';
  const needsDeno = `"@mycnet/runtime/${name} needs Deno. Run this file with \`npx deno\`."`;
  const isDenoOnly = denoEntries.includes(entry);
  // An older Node.js cannot parse the runtime, so it must not be imported statically.
  const runtime = isDenoOnly
    ? "{}"
    : `parseInt(process.versions.node) >= ${oldestNode} ? await import("../${name}.js") : {}`;
  return `export { ${shared.join(", ")} } from "../service.js";
${refusal(isDenoOnly ? needsDeno : oldNode)}
const runtime = ${runtime};
${others.map((it) => `export const { ${it} = refuse } = runtime;`).join("\n")}
`;
}
