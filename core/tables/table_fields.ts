/** Parses the fields of an update without the rest of their record. */
import { z } from "zod";
import type { AnySchema } from "../contracts/services.ts";

/**
 * Returns the schema of some fields alone, without the rules that span several fields. Undefined
 * unless the record's schema is an object of zod, since no other shows its fields.
 */
export function schemaOfFields(state: AnySchema, fields: object): AnySchema | undefined {
  if (!(state instanceof z.core.$ZodObject)) return undefined;
  const { def } = state._zod;
  const shape = Object.entries(def.shape).filter(([name]) => Object.hasOwn(fields, name));
  return z.core.clone(state, { ...def, checks: [], shape: Object.fromEntries(shape) });
}

/** True if a record's schema may have a rule that spans several fields. */
export function hasRecordRules(state: AnySchema): boolean {
  return !(state instanceof z.core.$ZodObject) || Boolean(state._zod.def.checks?.length);
}

/** Returns an update's input without its undefined values, which change nothing. */
export function givenFields(changes: unknown): Record<string, unknown> {
  const entries = Object.entries(Object(changes));
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}
