/**
 * Small zod schemas that many plugins need.
 *
 * Each call in a chain such as `z.int().min(1).max(9)` copies the schema, which adds up to 14 KB,
 * and a node builds hundreds at its start. Schemas are immutable, so equal ones are built once.
 */
import { z } from "zod";

/** Further schemas are built for each use. */
const maxShared = 1000;
const shared = new Map<string, z.ZodType>();

/** Returns the result of the first `build` with this key, which must identify the schema. */
export function sharedSchema<S extends z.ZodType>(key: string, build: () => S): S {
  const schema = shared.get(key) ?? build();
  if (shared.size < maxShared) shared.set(key, schema);
  return schema as S;
}

const anyInt = z.int();
const anyNumber = z.number();
const anyString = z.string();

function withBounds(schema: z.ZodNumber, min: number, max: number | undefined): z.ZodNumber {
  return max === undefined ? schema.check(z.gte(min)) : schema.check(z.gte(min), z.lte(max));
}

/** An integer from `min` to `max`, inclusive. */
export function boundedInt(min: number, max?: number): z.ZodNumber {
  return sharedSchema(`int ${min} ${max}`, () => withBounds(anyInt, min, max));
}

/** A number from `min` to `max`, inclusive. */
export function boundedNumber(min: number, max?: number): z.ZodNumber {
  return sharedSchema(`number ${min} ${max}`, () => withBounds(anyNumber, min, max));
}

/** A string of at most `maxLength` characters. */
export function stringUpTo(maxLength: number): z.ZodString {
  return sharedSchema(`string ${maxLength}`, () => anyString.check(z.maxLength(maxLength)));
}

/** A string of 1 to `maxLength` characters. */
export function nonEmptyString(maxLength?: number): z.ZodString {
  return sharedSchema(`non-empty ${maxLength}`, () => {
    const limits = maxLength === undefined ? [] : [z.maxLength(maxLength)];
    return anyString.check(z.minLength(1), ...limits);
  });
}

/** The configuration of a plugin that has no settings. */
export const emptyConfig: z.ZodType<Record<string, never>> = z.strictObject({})
  .meta({ "x-remote": [] });

/** Options of `parse` off the hot paths, where zod's generated code costs more than it saves. */
export const withoutCodegen: { readonly jitless: true } = { jitless: true };
