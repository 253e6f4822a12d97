/** Draws changes of the configuration from its schema, so a new setting is reloaded too. */
import { durationPattern, parseDuration } from "../../../core/kernel/config.ts";
import type { MycnetConfig, Node } from "../../../mod.ts";
import { catalog } from "../../../plugins/catalog/mod.ts";
import type { Random } from "../../../simulation.ts";
import { examples, excluded } from "./setting_values.ts";

/** A new value for the setting at a path, such as `["plugins", "raft", "voters"]`. */
export interface Change {
  readonly path: readonly string[];
  readonly value: unknown;
}

interface Setting {
  readonly path: readonly string[];
  readonly values: readonly unknown[];
}

/** The parts of a JSON Schema that are read here. */
interface Schema {
  readonly type?: string;
  readonly default?: unknown;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly anyOf?: readonly Schema[];
  readonly pattern?: string;
  readonly maximum?: number;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly propertyNames?: { readonly enum?: readonly string[] };
  readonly additionalProperties?: Schema;
}

const pluginSchemas = new Map<string, Schema>();
for (const [name, load] of Object.entries(catalog.builtIns)) {
  pluginSchemas.set(name, (await load()).default.schema());
}

/** Numbers stay close to their defaults, where they ask for no failure. */
function valuesOf(schema: Schema): readonly unknown[] {
  if (schema.enum !== undefined) return schema.enum;
  if (schema.const !== undefined) return [schema.const];
  if (schema.type === "boolean") return [true, false];
  const isDuration = schema.anyOf?.some((it) => it.pattern === durationPattern.source);
  const usual = isDuration && typeof schema.default === "string"
    ? parseDuration(schema.default, "default")
    : schema.default;
  if (typeof usual !== "number") return schema.anyOf?.flatMap(valuesOf) ?? [];
  if (usual === schema.maximum) return [Math.ceil(usual / 2)];
  return [1.1, 1.25].map((factor) => Math.min(usual * factor, schema.maximum ?? Infinity))
    .map((it) => schema.type === "number" ? it : Math.ceil(it));
}

function settingsOf(schema: Schema, path: readonly string[]): Setting[] {
  const name = path.join(".");
  if (excluded.some((it) => it.test(name))) return [];
  const example = examples.find(([pattern]) => pattern.test(name));
  if (example !== undefined) return [{ path, values: example.slice(1) }];
  const keys = schema.propertyNames?.enum ?? Object.keys(schema.properties ?? {});
  if (keys.length > 0 || schema.properties !== undefined) {
    return keys.flatMap((key) =>
      settingsOf(schema.properties?.[key] ?? schema.additionalProperties!, [...path, key])
    );
  }
  const values = valuesOf(schema).filter((it) => it !== schema.default);
  if (values.length > 0) return [{ path, values }];
  throw new Error(`the schema suggests no value for ${name}: add it to setting_values.ts`);
}

/** Returns the settings of `node`, of `profiles`, and of each plugin that a node runs. */
function sectionsOf(node: Node): Setting[][] {
  const { properties } = catalog.settings.schema() as Schema;
  const running = node.plugins().filter((it) => pluginSchemas.has(it.id));
  return [
    ...["node", "profiles"].map((key) => settingsOf(properties![key], [key])),
    ...running.map(({ id }) => settingsOf(pluginSchemas.get(id)!, ["plugins", id])),
  ].filter((it) => it.length > 0);
}

/** Draws a change in one section, and in that share of the others. */
export function drawChanges(random: Random, node: Node, share: number): Change[] {
  const sections = sectionsOf(node);
  const certain = random.pick(sections);
  return sections.filter((it) => random.chance(share) || it === certain).map((settings) => {
    const { path, values } = random.pick(settings);
    return { path, value: random.pick(values) };
  });
}

function withChange(parent: unknown, { path: [key, ...path], value }: Change): unknown {
  if (key === undefined) return value;
  return { ...Object(parent), [key]: withChange(Object(parent)[key], { path, value }) };
}

export function withChanges(config: MycnetConfig, changes: readonly Change[]): MycnetConfig {
  return changes.reduce(withChange, config) as MycnetConfig;
}

export function describeChanges(changes: readonly Change[]): string {
  return changes.map(({ path, value }) => `${path.join(".")}=${JSON.stringify(value)}`).join(" ");
}
