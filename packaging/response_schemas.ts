/** Derives the response schemas in /openapi.json from the types that the built-in routes return. */
import { dirname, join, posix } from "node:path";
import { fileURLToPath } from "node:url";
import ts from "typescript";
import type { JsonSchema } from "../core/mod.ts";
import type { ResponseSchemas } from "../plugins/operations/admin/openapi.ts";
import { membersOf, SchemaWriter } from "./json_schemas.ts";
import { entryPoints, root } from "./workspace.ts";

const apiPath = join(root, "plugins/catalog/admin_api.ts");

/** Returns the text of response_schemas.json. */
export function responseSchemas(): string {
  const program = createProgram();
  const checker = program.getTypeChecker();
  const api = checker.getSymbolAtLocation(program.getSourceFile(apiPath)!)!;
  const writer = new SchemaWriter(checker);
  const schemasOf = (name: string): Record<string, JsonSchema> => {
    const routes = checker.getDeclaredTypeOfSymbol(checker.tryGetMemberInModuleExports(name, api)!);
    const schemas: Record<string, JsonSchema> = {};
    for (const route of routes.getProperties().toSorted((a, b) => a.name < b.name ? -1 : 1)) {
      const type = checker.getTypeOfSymbol(route);
      if (!isNothing(type)) schemas[route.name] = writer.schemaOf(type);
    }
    return schemas;
  };
  const bodies = schemasOf("ResponseBodies");
  const items = schemasOf("ResponseItems");
  return textOf({ bodies, items, components: writer.components });
}

function isNothing(type: ts.Type): boolean {
  return membersOf(type).every((it) => it.flags & (ts.TypeFlags.Never | ts.TypeFlags.VoidLike));
}

function createProgram(): ts.Program {
  const protocols = Object.entries(entryPoints("protocols/"))
    .map(([name, path]) => [posix.join("@mycnet/protocols", name), [join(root, path)]]);
  const zod = join(dirname(fileURLToPath(import.meta.resolve("zod"))), "index.d.ts");
  return ts.createProgram([apiPath], {
    strict: true,
    noEmit: true,
    target: ts.ScriptTarget.ESNext,
    module: ts.ModuleKind.Preserve,
    types: [],
    paths: { ...Object.fromEntries(protocols), zod: [zod] },
  });
}

/** Puts each schema on a line of its own, which keeps the file short and its changes small. */
function textOf(all: ResponseSchemas): string {
  const groups = Object.entries(all).map(([group, schemas]) => {
    const lines = Object.keys(schemas).sort()
      .map((name) => `${JSON.stringify(name)}:${JSON.stringify(schemas[name])}`);
    return `"${group}":{\n${lines.join(",\n")}\n}`;
  });
  return `{${groups.join(",")}}\n`;
}
