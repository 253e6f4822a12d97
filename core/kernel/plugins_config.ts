/**
 * Resolves the `mycnet.plugins` configuration into entries for the kernel, and builds its JSON
 * Schema.
 *
 * - `"tls": { ... }`: a built-in plugin with its configuration.
 * - `"tls": true`: the same, with defaults.
 * - `"lan": { "use": "tcp", "config": { ... } }`: a further instance, or a user's plugin.
 * - `"quic": false`: disables a default plugin.
 *
 * `use` is the name of a built-in, a path relative to the configuration file, an npm:, jsr: or
 * file: specifier, or (in code) the plugin itself. The module loader is passed in, so this file
 * does no I/O. All errors of a configuration are reported together.
 */
import { textOf } from "@mycnet/protocols/text";
import type { Entry } from "./plan.ts";
import { codeOf, type ErrorCode, MycnetError } from "./errors.ts";
import { didYouMean } from "./nearest.ts";
import { isPlugin, type Plugin } from "./plugin.ts";
import { type JsonSchema, unknownKey } from "./schema.ts";

/**
 * The value of one key of `mycnet.plugins`, as interpreted by {@linkcode resolveDeclaration}. In
 * code it may also be a plugin object.
 */
export type DeclaredPlugin = boolean | Readonly<Record<string, unknown>> | Plugin<unknown>;

/** The `mycnet.plugins` configuration: plugin instances by id. */
export type PluginsConfig = Readonly<Record<string, DeclaredPlugin>>;

/** Loaders of the built-in plugins by name, each a literal `import()`. */
export type BuiltIns = Readonly<
  Record<string, {
    (): Promise<{ readonly default: Plugin<unknown> }>;
    /** True for a program's own plugin, which a configuration names as it does a built-in one. */
    readonly isOwn?: boolean;
  }>
>;

/** Options of {@linkcode resolveDeclaration}. */
export interface PluginsConfigOptions {
  /** The built-in plugins, by name. */
  readonly builtIns: BuiltIns;
  /** Plugins supplied by the program, by name. They override built-ins of the same name. */
  readonly values?: Readonly<Record<string, Plugin<unknown>>>;
  /** The base of relative paths: the configuration's folder, as an absolute path or file URL. */
  readonly base: string | URL;
  /** Loads a module by an absolute specifier. */
  readonly load: (specifier: string) => Promise<unknown>;
  /** The configuration's key path, for error messages. Default `["mycnet", "plugins"]`. */
  readonly path?: readonly string[];
}

/** Instance ids are restricted because they are used as keys, file names and metric labels. */
const idPattern = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;
/** The maximum number of plugin instances. */
const maxInstances = 256;

const fileRemedy =
  "Correct the path or the file. If a module that it imports has thrown or lacks " +
  "an export, also restart a running node: Deno keeps the modules that it has loaded.";

/**
 * Resolves a plugin configuration, loading the modules that it names.
 * @throws `config_invalid`, `plugin_unknown` or `plugin_invalid`, naming each field and suggesting
 * the closest match for a misspelt name.
 */
export async function resolveDeclaration(
  declaration: unknown,
  options: PluginsConfigOptions,
): Promise<Entry[]> {
  const path = options.path ?? ["mycnet", "plugins"];
  if (!isRecord(declaration)) {
    throw new MycnetError("config_invalid", `${path.join(".")}: must be an object of plugins`);
  }
  const declared = Object.entries(declaration);
  if (declared.length > maxInstances) {
    throw new MycnetError("config_invalid", `${path.join(".")}: at most ${maxInstances} plugins`);
  }
  const results: PromiseSettledResult<Entry | undefined>[] = [];
  for (const [id, value] of declared) {
    results.push(...await Promise.allSettled([resolveOne(id, value, [...path, id], options)]));
  }
  const errors = results.filter((it) => it.status === "rejected").map((it) => it.reason);
  if (errors.length > 0) throw combined(errors);
  return results.flatMap((it) =>
    it.status === "fulfilled" && it.value !== undefined ? it.value : []
  );
}

async function resolveOne(
  id: string,
  value: unknown,
  path: readonly string[],
  options: PluginsConfigOptions,
): Promise<Entry | undefined> {
  const at = path.join(".");
  if (!idPattern.test(id)) {
    throw new MycnetError(
      "config_invalid",
      `${at}: an instance id has 1 to 63 letters, digits, ".", "_" or "-", and begins with a letter or digit`,
    );
  }
  if (value === false) return undefined;
  if (value === true) return { id, plugin: await byName(id, at, options), config: {}, path };
  if (isPlugin(value)) return { id, plugin: value, config: {}, path };
  if (!isRecord(value)) {
    throw new MycnetError("config_invalid", `${at}: must be an object, true or false`);
  }
  if (!Object.hasOwn(value, "use")) {
    return { id, plugin: await byName(id, at, options), config: value, path };
  }
  const { use, config = {}, ...rest } = value;
  const [stray] = Object.keys(rest);
  if (stray !== undefined) {
    const hint = unknownKey(stray, ["use", "config"]);
    throw new MycnetError(
      "config_invalid",
      `${at}: ${hint} (with "use", put settings under "config")`,
    );
  }
  const specifier = containedPlugin(id, use, options.builtIns) ?? use;
  const plugin = isPlugin(use) ? use : await bySpecifier(specifier, `${at}.use`, options);
  return { id, plugin, config, path: [...path, "config"] };
}

/**
 * An executable cannot load modules, but may contain the plugin that a project's `use` names.
 * Returns the name of a program's own plugin that matches the instance's id or the module's name.
 */
function containedPlugin(id: string, use: unknown, builtIns: BuiltIns): string | undefined {
  if (typeof use !== "string" || !/^(?:\.{0,2}\/|npm:|jsr:|file:)/.test(use)) return undefined;
  const moduleName = use.split(/[/:]/).at(-1)!.replace(/\.[cm]?[jt]sx?$|@.*$/, "");
  return [id, moduleName, moduleName.replaceAll("_", "-")]
    .find((it) => Object.hasOwn(builtIns, it) && builtIns[it].isOwn);
}

function bySpecifier(
  use: unknown,
  at: string,
  options: PluginsConfigOptions,
): Promise<Plugin<unknown>> {
  if (typeof use !== "string") {
    throw new MycnetError("config_invalid", `${at}: must be a string that names a plugin`);
  }
  if (/^\.{0,2}\//.test(use)) {
    return loadPlugin(use, new URL(use, folderUrl(options.base)).href, at, options);
  }
  if (/^(?:npm|jsr|file):/.test(use)) return loadPlugin(use, use, at, options);
  return byName(use, at, options);
}

async function byName(
  name: string,
  at: string,
  { values = {}, builtIns }: PluginsConfigOptions,
): Promise<Plugin<unknown>> {
  if (Object.hasOwn(values, name)) return values[name]!;
  if (Object.hasOwn(builtIns, name)) return (await builtIns[name]!()).default;
  // `mycnet config set plugins.mycnet.locks` arrives as "mycnet": its keys cannot name such plugins.
  const known = [...Object.keys(values), ...Object.keys(builtIns)]
    .filter((it) => name.startsWith("mycnet.") || !it.startsWith("mycnet."));
  const prefixed = `mycnet.${name}`;
  const hint = Object.hasOwn(builtIns, prefixed)
    ? didYouMean(prefixed, [prefixed])
    : didYouMean(name, known);
  throw new MycnetError("plugin_unknown", `${at}: unknown plugin "${name}"${hint}`);
}

async function loadPlugin(
  use: string,
  specifier: string,
  at: string,
  { load }: PluginsConfigOptions,
): Promise<Plugin<unknown>> {
  const module = await load(specifier).catch((error) => {
    const why = textOf(error);
    throw new MycnetError("plugin_unknown", `${at}: cannot load "${use}": ${why}`, {
      cause: error,
      ...specifier.startsWith("file:") && { remedy: fileRemedy },
    });
  });
  const plugin = (module as { default?: unknown } | null)?.default;
  if (isPlugin(plugin)) return plugin;
  throw new MycnetError("plugin_invalid", `${at}: the default export of "${use}" is not a plugin`);
}

/** Converts a folder to a URL with a trailing slash, so that relative paths resolve inside it. */
function folderUrl(folder: string | URL): URL {
  const text = folder instanceof URL ? folder.href : folder;
  return new URL(text.startsWith("file:") ? `${text.replace(/\/*$/, "")}/` : pathToUrl(text));
}

function pathToUrl(path: string): string {
  const slashed = /^[A-Za-z]:/.test(path) ? `/${path.replaceAll("\\", "/")}` : path;
  const encoded = slashed.split("/").map(encodeURIComponent).join("/").replaceAll("%3A", ":");
  return `file://${encoded.replace(/\/*$/, "")}/`;
}

/** Combines errors into one, with the first error's code and all messages. */
function combined(errors: readonly unknown[]): unknown {
  if (errors.length === 1) return errors[0];
  const messages = errors.map(textOf);
  const code = (codeOf(errors[0]) ?? "config_invalid") as ErrorCode;
  return new MycnetError(code, messages.join("\n"), { cause: new AggregateError(errors) });
}

/** True for an object that is not an array. */
export function isRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

// The JSON Schema of the configuration, for editors and `mycnet schema`.
//
// Each part's schema goes under `$defs`, with its own `$defs` beside it under prefixed names. Its
// references are rewritten, because `#/...` refers to the whole document. Definitions stay one
// level deep, because many tools follow references no deeper.

/** The input of {@linkcode composeSchema}. */
export interface SchemaParts {
  /** The keys of `mycnet` other than `plugins`, e.g. `node` and `profiles`. */
  readonly settings: Readonly<Record<string, JsonSchema>>;
  /** The plugins that can be configured by name. */
  readonly plugins: Readonly<Record<string, Plugin<unknown>>>;
  /** The instances that are configured with `use`, by id. Default: none. */
  readonly instances?: Readonly<Record<string, UsedPlugin>>;
}

/** The plugin that an instance's `use` field refers to. */
export interface UsedPlugin {
  /** The `use` value as written. */
  readonly use: string;
  /** The resolved plugin. */
  readonly plugin: Plugin<unknown>;
}

/** Keywords whose values are data, not schemas. */
const dataKeywords = new Set(["const", "enum", "default", "examples"]);

/**
 * Builds the JSON Schema (draft 2020-12) of the whole `mycnet` key: the node's settings, and the
 * configuration of every built-in plugin and instance.
 */
export function composeSchema({ settings, plugins, instances = {} }: SchemaParts): JsonSchema {
  const definitions: Record<string, JsonSchema> = {};
  const define = (name: string, { $defs, ...schema }: JsonSchema): JsonSchema => {
    const parts = { [name]: schema } as Record<string, unknown>;
    for (const [inner, part] of Object.entries($defs ?? {})) parts[`${name}.${inner}`] = part;
    for (const [key, part] of Object.entries(parts)) {
      definitions[key] = reroot(part, (reference) => rerooted(reference, name)) as JsonSchema;
    }
    return { $ref: pointer(name) };
  };
  const configOf = (name: string, plugin: Plugin<unknown>) =>
    define(name, { description: plugin.summary, ...plugin.schema() });
  const named = Object.entries(plugins).map(([name, plugin]) => ({
    name,
    summary: plugin.summary,
    config: configOf(`plugin.${name}`, plugin),
  }));
  const used = Object.entries(instances).map(([id, { use, plugin }]) => [id, {
    description: plugin.summary,
    anyOf: [useSchema({ const: use }, configOf(`instance.${id}`, plugin)), off],
  }]);
  const keys = Object.entries(settings).map(([key, schema]) => [key, define(key, schema)]);
  return {
    $schema: "https://json-schema.org/draft/2020-12/schema",
    title: "mycnet",
    description: "The configuration of a mycnet node.",
    type: "object",
    properties: {
      ...Object.fromEntries(keys),
      plugins: pluginsSchema(named, Object.fromEntries(used)),
    },
    additionalProperties: false,
    $defs: definitions,
  };
}

const off = { const: false, description: "Disables the plugin." };

interface NamedSchema {
  readonly name: string;
  readonly summary: string;
  readonly config: JsonSchema;
}

/** @param instances the schemas of instances that are configured with `use`, by id. */
function pluginsSchema(named: readonly NamedSchema[], instances: JsonSchema): JsonSchema {
  const used = {
    description: "A plugin instance: `use` names the plugin, and `config` configures it.",
    anyOf: [
      ...named.map(({ name, summary, config }) =>
        useSchema({ const: name, description: summary }, config)
      ),
      useSchema({
        type: "string",
        pattern: "^(\\.{0,2}/|npm:|jsr:|file:)",
        description: "A path relative to this file, or an npm:, jsr: or file: specifier.",
      }, {}),
    ],
  };
  return {
    description: "Plugin instances by id. Their order does not matter.",
    type: "object",
    propertyNames: { pattern: idPattern.source },
    properties: {
      ...Object.fromEntries(named.map(({ name, summary, config }) => [name, {
        description: summary,
        anyOf: [config, { type: "boolean" }, used],
      }])),
      ...instances,
    },
    additionalProperties: { anyOf: [off, used] },
  };
}

function useSchema(use: JsonSchema, config: JsonSchema): JsonSchema {
  return {
    type: "object",
    properties: { use, config },
    required: ["use"],
    additionalProperties: false,
  };
}

/** Converts a reference within the part `name` to a reference within the whole document. */
function rerooted(reference: string, name: string): string {
  const inner = /^#\/\$defs\/([^/]+)(.*)$/.exec(reference);
  if (inner !== null) return `${pointer(name)}.${inner[1]}${inner[2]}`;
  return pointer(name) + reference.slice(1);
}

/** Rewrites every local reference, and drops `$schema`. */
function reroot(node: unknown, change: (reference: string) => string): unknown {
  if (Array.isArray(node)) return node.map((item) => reroot(item, change));
  if (typeof node !== "object" || node === null) return node;
  return Object.fromEntries(
    Object.entries(node).filter(([key]) => key !== "$schema").map(([key, value]) => {
      if (dataKeywords.has(key)) return [key, value];
      if (key === "$ref" && typeof value === "string" && value.startsWith("#")) {
        return [key, change(value)];
      }
      if (key === "properties" || key === "patternProperties") {
        return [key, rerootEach(value, change)]; // These keys are property names, not keywords.
      }
      return [key, reroot(value, change)];
    }),
  );
}

function rerootEach(schemas: unknown, change: (reference: string) => string): unknown {
  if (typeof schemas !== "object" || schemas === null) return schemas;
  return Object.fromEntries(
    Object.entries(schemas).map(([name, schema]) => [name, reroot(schema, change)]),
  );
}

/** The reference to a definition (RFC 6901, section 3). */
function pointer(name: string): string {
  return `#/$defs/${name.replaceAll("~", "~0").replaceAll("/", "~1")}`;
}
