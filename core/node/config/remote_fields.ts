/**
 * The fields of a plugin's configuration that may be set remotely.
 *
 * A schema lists them under the keyword `x-remote` at the root of its JSON Schema, as dotted paths in
 * which `*` stands for any key. A path covers everything below it. A field that is not listed, such
 * as one added later, can be set only in the node's own configuration.
 */
import { isDeepStrictEqual } from "node:util";
import { isRecord, type Plugin } from "../../mod.ts";

/** A listed path, split into its keys. */
export type FieldPattern = readonly string[];

/** The listed paths, or undefined if the plugin has no list. A malformed list allows nothing. */
export function remoteFieldsOf(plugin: Plugin<unknown>): FieldPattern[] | undefined {
  const schema = renderedSchema(plugin);
  // zod moves a schema that has an `id` into `$defs`.
  const name = /^#\/\$defs\/(.+)$/.exec(String(schema.$ref))?.[1];
  const listed = schema["x-remote"] ?? (name && Object(schema.$defs)[name]?.["x-remote"]);
  if (listed === undefined) return undefined;
  if (!Array.isArray(listed)) return [];
  return listed.filter((it) => typeof it === "string").map((it) => it.split("."));
}

/** A schema with a function or a class instance among its fields has no JSON Schema, and so no list. */
function renderedSchema(plugin: Plugin<unknown>): Readonly<Record<string, unknown>> {
  try {
    return plugin.schema();
  } catch {
    return {};
  }
}

/** The path of the first difference between two configurations that no pattern covers. */
export function changedOutside(
  patterns: readonly FieldPattern[],
  before: unknown,
  after: unknown,
  path: readonly string[] = [],
): string | undefined {
  if (patterns.some((it) => it.length === 0) || isDeepStrictEqual(before, after)) return undefined;
  const [was, is] = [before ?? {}, after ?? {}];
  const isOpen = path.length === 0 || patterns.length > 0;
  if (!isOpen || !isRecord(was) || !isRecord(is)) return path.join(".");
  for (const key of Object.keys({ ...was, ...is })) {
    const below = patterns.filter(([it]) => it === key || it === "*").map((it) => it.slice(1));
    const found = changedOutside(below, was[key], is[key], [...path, key]);
    if (found !== undefined) return found;
  }
  return undefined;
}
