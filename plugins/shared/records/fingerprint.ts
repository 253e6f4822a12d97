/**
 * Identifies a state's schema, so that a host can tell whether a deploy has changed it.
 *
 * A schema is a graph of objects, which may have cycles and cannot be serialized. So it is walked
 * breadth-first, and each object is numbered when it is first met. The hash takes each property of
 * each object, with that number in place of a nested object. Zod's own definitions are walked, since
 * they have the refinements. For other libraries, their JSON Schema is.
 */
import { createHash } from "node:crypto";
import type { z } from "zod";
import { type AnySchema, describeSchema } from "../../../core/mod.ts";

/** Ends the walk of a recursive schema that creates new parts for ever. */
const maxParts = 20_000;
/** The settings of a zod schema that reject no state. A default, such as the time, may also vary. */
const ignoredSettings: readonly string[] = ["defaultValue", "error", "when"];

/** What is known of a schema without running it. */
export interface Fingerprint {
  /** The same in every process that runs the same code. */
  readonly digest: string;
  /** Includes the names of all declared fields. Any other key of a state is the user's data. */
  readonly names: ReadonlySet<string>;
}

const known = new WeakMap<AnySchema, Fingerprint>();

/** Returns the fingerprint of a schema. Refinements count by their source text. */
export function fingerprintOf(schema: AnySchema): Fingerprint {
  return known.getOrInsertComputed(schema, () => {
    const root = "_zod" in schema ? schema : describeSchema(schema, "input") ?? schema;
    const hash = createHash("sha256");
    const names = new Set<string>();
    const numbers = new Map<object, number>([[root, 0]]);
    for (const [part, number] of numbers) {
      if (number >= maxParts) break;
      for (const [name, value] of entriesOf(part)) {
        const isPart = typeof value === "object" && value !== null && !(value instanceof RegExp);
        const content = isPart ? numbers.getOrInsert(value, numbers.size) : String(value);
        hash.update(JSON.stringify([number, name, typeof value, content]));
        names.add(name);
      }
    }
    return { digest: hash.digest("hex").slice(0, 16), names };
  });
}

function entriesOf(part: object): [string, unknown][] {
  if (!("_zod" in part)) {
    const isSchema = "type" in part && typeof part.type === "string";
    // Only the presence of a default counts.
    return Object.entries(part).map((
      [name, it],
    ) => [name, isSchema && name === "default" ? true : it]);
  }
  const { def } = (part as z.core.$ZodType)._zod;
  if (def.type === "lazy") return [["lazy", (part as z.core.$ZodLazy)._zod.innerType]];
  const settings = Object.keys(def).filter((it) => !ignoredSettings.includes(it));
  return settings.sort().map((it) => [it, Reflect.get(def, it)]);
}
