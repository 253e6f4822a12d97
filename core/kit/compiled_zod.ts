/**
 * Compiles zod schemas into much faster functions.
 *
 * Such a function gives no errors, so a value that it rejects is parsed again by the schema. A
 * refinement or a transform must not run twice for one value, so a schema that contains one is not
 * compiled as a whole. Its other parts are (bounded_zod.ts).
 */
import { z } from "zod";

/** A compiled schema. Returns the parsed value, or `INVALID` if the schema must decide. */
export type Shortcut = (value: unknown) => unknown;

/** What a {@linkcode Shortcut} returns for a value that it does not accept. */
export const INVALID: symbol = z.core.INVALID;

const noShortcut: Shortcut = () => INVALID;
const shortcuts = new WeakMap<object, Shortcut>();

/** Returns a schema's compiled form. That of a schema that cannot be compiled accepts nothing. */
export function shortcutOf(schema: object): Shortcut {
  return shortcuts.get(schema) ?? shortcuts.getOrInsert(schema, compile(schema));
}

function compile(schema: object): Shortcut {
  // Another copy of zod may interpret the same definition differently.
  const isOurs = schema instanceof z.core.$ZodType && schema._zod.version === z.core.version;
  if (!isOurs || z.config().jitless) return noShortcut;
  const wanted = plainClassOf(schema);
  if (wanted !== undefined) return (value) => value instanceof wanted ? value : INVALID;
  try {
    const compiled = z.core.compileFn(schema);
    return compiled.definite ? compiled : noShortcut;
  } catch {
    return noShortcut; // For example, a recursive or asynchronous schema.
  }
}

/** Returns the class of a `z.instanceof` without further checks, which zod takes for a refinement. */
function plainClassOf({ _zod: { bag, def } }: z.core.$ZodType): typeof Object | undefined {
  const isPlain = def.type === "custom" && (def.checks ?? []).length === 0;
  return isPlain ? bag.Class as typeof Object | undefined : undefined;
}
