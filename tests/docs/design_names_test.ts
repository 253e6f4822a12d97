// Each setting, type, method, route and source file that DESIGN_NAMES.md maps a name to exists.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { cliRuntime } from "../../cli/main.ts";
import { dialToJoin } from "../../cli/start.ts";
import { catalog } from "../../plugins/catalog/mod.ts";
import { createTestCluster } from "../../testing.ts";
import { clusterTest } from "../harness/leaks.ts";
import { rootPath, startDeno, tempFolder } from "../harness/processes.ts";
import { compileMs } from "../harness/wait.ts";
import { root } from "../lint/tree.ts";

const page = Deno.readTextFileSync(`${rootPath}core/DESIGN_NAMES.md`);
/** `node.` starts a method in the first part, and a key in the second. */
const [aboutCalls, aboutKeys] = page.split("## Configuration keys");

/** The distinct matches of a pattern in the code of the tables' second column. */
function namesIn(text: string, pattern: RegExp): string[] {
  const cells = text.split("\n").filter((it) => it.startsWith("|")).map((it) => it.split("|")[2]);
  const code = cells.flatMap((cell) => Array.from(cell.matchAll(/`([^`]+)`/g), (it) => it[1]));
  const names = new Set(code.flatMap((it) => it.match(pattern) ?? []));
  assert.ok(names.size > 0, `nothing matches ${pattern}`);
  return [...names];
}

type Json = Readonly<Record<string, unknown>>;

/** What a JSON Schema says of a field, through references and alternatives. */
function field(root: Json, node: Json, name: string): Json | undefined {
  const properties = node.properties as Record<string, Json> | undefined;
  if (properties !== undefined && Object.hasOwn(properties, name)) return properties[name];
  const keysOfRecord = (node.propertyNames as Json | undefined)?.enum as string[] | undefined;
  if (keysOfRecord?.includes(name)) return node.additionalProperties as Json;
  if (typeof node.$ref === "string") {
    const definitions = root.$defs as Record<string, Json>;
    return field(root, definitions[node.$ref.slice("#/$defs/".length)], name);
  }
  for (const branch of (node.anyOf ?? []) as Json[]) {
    const found = field(root, branch, name);
    if (found !== undefined) return found;
  }
  return undefined;
}

Deno.test("each plugin and setting is in the schema of the configuration", async () => {
  const invocation = { entry: import.meta.url, isCustom: false };
  const schema = await cliRuntime({ catalog }, invocation, dialToJoin).schema();
  const keys = [
    ...namesIn(aboutCalls, /^plugins\..*/g),
    ...namesIn(aboutKeys, /^(node|plugins|profiles)\..*/g),
  ];
  const missing = keys.filter((key) => {
    let node: Json | undefined = schema;
    for (const name of key.split(".")) node = node && field(schema, node, name);
    return node === undefined;
  });
  assert.deepEqual(missing, []);
});

clusterTest("each type and member exists", async () => {
  const names = [
    ...namesIn(aboutCalls, /^[A-Z][a-z]\w*(\.\w+)*$/g),
    ...namesIn(aboutCalls, /\bnode(\.\w+)+/g).map((it) => it.replace("node", "Node")),
  ];
  // The type checker knows members that no object has at run time, such as those of options.
  const lines = names.map((name, at) => {
    const [type, ...members] = name.split(".");
    const imported = `import type { ${type} as Type${at} } from "./api.ts";`;
    if (members.length === 0) return imported;
    return `${imported} type Member${at} = Type${at}${members.map((it) => `["${it}"]`).join("")};`;
  });
  await using folder = await tempFolder();
  const api = ["mod.ts", "core/mod.ts"].map((it) => `export * from "${new URL(it, root)}";`);
  await Deno.writeTextFile(`${folder.path}/api.ts`, api.join("\n"));
  const file = `${folder.path}/names.ts`;
  await Deno.writeTextFile(file, lines.join("\n"));
  const args = ["check", "--config", `${rootPath}deno.json`, file];
  await using check = startDeno(args, { patienceMs: compileMs });
  assert.equal((await check.ended()).code, 0, check.stderr.join("\n"));
});

clusterTest("each route is in the OpenAPI document", async () => {
  const token = "0123456789abcdef";
  await using cluster = await createTestCluster(1, {
    node: () => ({ plugins: { admin: { listen: false, token } } }),
  });
  const headers = { authorization: `Bearer ${token}` };
  const request = new Request("http://localhost/openapi.json", { headers });
  const response = await cluster.nodes[0].fetchAdmin(request);
  const { paths } = await response.json();
  const missing = namesIn(page, /^(GET|POST) .*/g).filter((route) => {
    const [method, path] = route.split(" ");
    return paths[path]?.[method.toLowerCase()] === undefined;
  });
  assert.deepEqual(missing, []);
});

Deno.test("each source file exists", () => {
  assert.deepEqual(namesIn(page, /.*\.ts$/g).filter((path) => !existsSync(rootPath + path)), []);
});
