/** The exports of the runtime and the client, as `deno doc` reads them. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { deno, entryPoints, readJson, root } from "./workspace.ts";

/** A parsed doc comment. */
export interface DocComment {
  readonly doc?: string;
  readonly tags?: readonly { readonly kind: string; readonly doc?: string }[];
}

/** A member of a class. Each overload is listed separately. */
export interface ClassMember {
  readonly name: string;
  readonly kind: "method" | "getter" | "setter";
  readonly accessibility?: "public" | "protected" | "private";
  readonly jsDoc?: DocComment;
}

/** One declaration of an exported name. */
export interface Declaration {
  readonly kind: string;
  readonly location: { readonly filename: string };
  readonly jsDoc?: DocComment;
  readonly def?: { readonly methods?: readonly ClassMember[] };
}

/** An exported name. */
export interface ExportedSymbol {
  readonly name: string;
  readonly declarations: readonly Declaration[];
}

/** An entry point of a package. */
export interface PublicModule {
  /** What a user imports, such as `@mycnet/runtime/plugin`. */
  readonly specifier: string;
  /** The URL of its source file. */
  readonly url: string;
  /** The first paragraph of its doc comment, in Markdown. */
  readonly summary: string;
  readonly symbols: readonly ExportedSymbol[];
}

/** A module in the output of `deno doc --json`. */
interface ModuleDoc {
  readonly module_doc?: DocComment;
  readonly symbols: readonly ExportedSymbol[];
}

/** Returns the entry points of the runtime and the client, with their exports. */
export async function publicModules(): Promise<PublicModule[]> {
  const modules: PublicModule[] = [];
  for (const member of ["", "client/"]) {
    const { name } = readJson<{ name: string }>(`${member}deno.json`);
    for (const [subpath, path] of Object.entries(entryPoints(member))) {
      modules.push(await readModule(name + subpath.slice(".".length), path));
    }
  }
  return modules;
}

async function readModule(specifier: string, path: string): Promise<PublicModule> {
  const { module_doc: comment, symbols } = await documentation(path);
  return {
    specifier,
    url: urlOf(path),
    summary: comment?.doc?.split("\n\n")[0] ?? "",
    symbols,
  };
}

async function documentation(path: string): Promise<ModuleDoc> {
  return JSON.parse(await deno("doc", "--json", path)).nodes[urlOf(path)];
}

function urlOf(path: string): string {
  return pathToFileURL(join(root, path)).href;
}
