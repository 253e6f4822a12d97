/**
 * Stubs that Node loads instead of the entry points that need Deno. They have the same export
 * names, so an import succeeds: service definitions work, and every other export throws a one-line
 * error when called.
 */

const message = "mycnet nodes run on Deno, not on Node. Start your program with " +
  "`npx mycnet node app.ts` or `npx deno run -A <file>`; from Node, call services with @mycnet/client.";

/** The source of the stub for an entry point. It belongs one folder below service.js. */
export async function nodeStub(entry: string): Promise<string> {
  const namesOf = async (path: string): Promise<string[]> =>
    Object.keys(await import(new URL(`../${path}`, import.meta.url).href));
  const portable = await namesOf("service.ts");
  const exports = (await namesOf(entry)).map((name) =>
    portable.includes(name)
      ? `export { ${name} } from "../service.js";`
      : `export const ${name} = needsDeno;`
  );
  return `function needsDeno() {
  const error = new Error(${JSON.stringify(message)});
  error.stack = String(error);
  throw error;
}
${exports.join("\n")}
`;
}
