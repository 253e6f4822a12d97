/**
 * The public surface as lines of text, and its record in surface.txt. `deno task surface` runs this
 * file, which adds the new lines to the record and never removes one.
 */
import { dialToJoin } from "../../cli/start.ts";
import { allOptions } from "../../cli/command.ts";
import { builtInCommands } from "../../cli/commands/mod.ts";
import { cliRuntime } from "../../cli/main.ts";
import { createHost } from "../../core/kernel/real_host.ts";
import { initCluster } from "../../plugins/cluster/identity/authority.ts";
import { createNode, defineService, errorCodes } from "../../mod.ts";
import { catalog } from "../../plugins/catalog/mod.ts";
import { z } from "zod";
import { rootPath, tempFolder } from "../harness/processes.ts";
import { typeSurface } from "./type_surface.ts";

const recordPath = new URL("surface.txt", import.meta.url);
const program = cliRuntime({ catalog }, { entry: import.meta.url, isCustom: false }, dialToJoin);

async function commandLines(): Promise<string[]> {
  const lines: string[] = [];
  for (const [name, load] of Object.entries({ ...builtInCommands, ...program.commands })) {
    const command = await load();
    lines.push(`command ${name}`);
    for (const [option, { short }] of Object.entries(allOptions(command))) {
      lines.push(`command ${name} --${option}`, ...short ? [`command ${name} -${short}`] : []);
    }
    // The second word of these two is an example.
    for (const usage of ["new", "schema"].includes(name) ? [] : command.usage) {
      const subcommands = /^\S+ ([a-z|-]+)( |$)/.exec(usage)?.[1].split("|") ?? [];
      lines.push(...subcommands.filter((it) => it[0] !== "-").map((it) => `command ${name} ${it}`));
    }
  }
  return lines;
}

/** What is read of a JSON Schema. */
interface Schema {
  readonly $ref?: string;
  readonly $defs?: Readonly<Record<string, Schema>>;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly enum?: readonly unknown[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema;
  readonly items?: Schema;
}

async function configLines(): Promise<string[]> {
  const definitions = (await program.schema() as Schema).$defs!;
  function* keysOf(schema: Schema | undefined, path: string, depth = 0): Generator<string> {
    if (typeof schema !== "object" || depth > 12) return;
    const referred = schema.$ref && definitions[schema.$ref.replace("#/$defs/", "")];
    for (
      const it of [...referred ? [referred] : [], ...schema.anyOf ?? [], ...schema.oneOf ?? []]
    ) {
      yield* keysOf(it, path, depth + 1);
    }
    for (const value of schema.enum ?? []) yield `config ${path} = ${JSON.stringify(value)}`;
    for (const [key, it] of Object.entries(schema.properties ?? {})) {
      yield `config ${path}.${key}`;
      yield* keysOf(it, `${path}.${key}`, depth + 1);
    }
    yield* keysOf(schema.additionalProperties ?? schema.items, `${path}.*`, depth + 1);
  }
  return Object.entries(definitions)
    .filter(([name]) => /^(node|profiles|plugin\.[\w-]+)$/.test(name))
    .map(([name, schema]) => [name.replace("plugin.", "plugins."), schema] as const)
    .flatMap(([path, schema]) => [`config ${path}`, ...keysOf(schema, path)]);
}

/** The routes and metrics of a node with the optional plugins that need no other server. */
async function nodeLines(): Promise<string[]> {
  await using folder = await tempFolder();
  const stateDir = folder.path;
  await initCluster({ stateDir, nodes: [{ id: "a" }], host: createHost() });
  const anyPort = { bindAddress: "127.0.0.1:0" };
  const token = "a".repeat(32);
  await using node = await createNode({
    config: false,
    log: () => {},
    node: { stateDir, ...anyPort },
    plugins: {
      "admin": { ...anyPort, token },
      "public-gateway": { ...anyPort, services: ["echo"], anonymous: ["echo"] },
      "graphql": {},
      "partition": { insecure: true },
      "primary": {},
      "relay": {},
      "replication": {},
    },
  });
  const methods = { get: { input: z.null(), output: z.null() } };
  const echo = defineService("echo", { version: 1, methods });
  node.serve(echo, { get: () => null });
  await node.client(echo).get(null);

  const headers = { authorization: `Bearer ${token}` };
  const get = (path: string) => fetch(node.adminAddress + path, { headers });
  const { paths } = await (await get("/openapi.json")).json();
  const exposition = await (await get("/metrics")).text();
  return [
    ...Object.entries<object>(paths).flatMap(([path, operations]) =>
      Object.keys(operations).map((method) => `route ${method.toUpperCase()} ${path}`)
    ),
    ...Array.from(exposition.matchAll(/^# TYPE (\S+)/gm), ([, name]) => `metric ${name}`),
    ...Object.entries(node.metrics()).flatMap(([category, values]) =>
      Object.keys(values).map((name) => `metric ${category}.${name}`)
    ),
  ];
}

/** How the current code differs from the record. */
export async function surfaceChanges(): Promise<{ added: string[]; removed: string[] }> {
  const recorded = new Set((await Deno.readTextFile(recordPath)).split("\n").filter(Boolean));
  const { listed, reachable } = typeSurface(rootPath);
  const others = new Set([
    ...await commandLines(),
    ...await configLines(),
    ...await nodeLines(),
    ...Object.keys(errorCodes).map((code) => `error ${code}`),
  ]);
  return {
    added: [...others.union(listed).difference(recorded)].sort(),
    removed: [...recorded.difference(others).difference(reachable)].sort(),
  };
}

if (import.meta.main) {
  const { added, removed } = await surfaceChanges();
  const lines = (await Deno.readTextFile(recordPath)).split("\n").filter(Boolean);
  await Deno.writeTextFile(recordPath, `${[...lines, ...added].sort().join("\n")}\n`);
  console.log(`Recorded ${added.length} additions.`);
  if (removed.length > 0) {
    console.error(`These are gone, and must come back:\n${removed.join("\n")}`);
    Deno.exit(1);
  }
}
