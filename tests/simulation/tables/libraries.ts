// The same fields in each schema library that the manual names.
import { toStandardJsonSchema } from "@valibot/to-json-schema";
import { scope } from "arktype";
import * as v from "valibot";
import { z } from "zod";
import * as mini from "zod/mini";

export type FieldKind = "token" | "note" | "credits" | "name" | "at" | "big" | "bytes" | "secret";

/** Builds schemas. Its objects strip the fields that they do not declare, or refuse them. */
export interface Library {
  /** `token` and `credits` have defaults, and the others are optional. `name` is trimmed. */
  readonly fields: Record<FieldKind, unknown>;
  readonly integer: unknown;
  object(fields: object, isStrict?: boolean);
  array(item);
  refine(schema, isValid: (value) => boolean, message: string);
  /** Returns a schema as `defineTable` takes it. */
  state(schema);
}

let lastToken = 0;
const newToken = (): string => `default ${++lastToken}`;
const passLater = (): Promise<boolean> => Promise.resolve(true);

const zod: Library = {
  fields: {
    token: z.string().default(newToken),
    note: z.string().optional(),
    credits: z.int().default(7),
    name: z.string().trim().optional(),
    at: z.date().optional(),
    big: z.bigint().optional(),
    bytes: z.instanceof(Uint8Array).optional(),
    secret: z.string().refine(passLater).optional(),
  },
  integer: z.int(),
  object: (fields, isStrict) => isStrict ? z.strictObject(fields) : z.object(fields),
  array: z.array,
  refine: (schema, isValid, message) => schema.refine(isValid, message),
  state: (schema) => schema,
};

const zodMini: Library = {
  fields: {
    token: mini._default(mini.string(), newToken),
    note: mini.optional(mini.string()),
    credits: mini._default(mini.int(), 7),
    name: mini.optional(mini.string().check(mini.trim())),
    at: mini.optional(mini.date()),
    big: mini.optional(mini.bigint()),
    bytes: mini.optional(mini.instanceof(Uint8Array)),
    secret: mini.optional(mini.string().check(mini.refine(passLater))),
  },
  integer: mini.int(),
  object: (fields, isStrict) => isStrict ? mini.strictObject(fields) : mini.object(fields),
  array: mini.array,
  refine: (schema, isValid, message) => schema.check(mini.refine(isValid, message)),
  state: (schema) => schema,
};

const valibotInteger = v.pipe(v.number(), v.integer());
const valibot: Library = {
  fields: {
    token: v.optional(v.string(), newToken),
    note: v.optional(v.string()),
    credits: v.optional(valibotInteger, 7),
    name: v.optional(v.pipe(v.string(), v.trim())),
    at: v.optional(v.date()),
    big: v.optional(v.bigint()),
    bytes: v.optional(v.instance(Uint8Array)),
    secret: v.optional(v.pipe(v.string(), v.check(() => true))),
  },
  integer: valibotInteger,
  object: (fields, isStrict) => isStrict ? v.strictObject(fields) : v.object(fields),
  array: v.array,
  refine: (schema, isValid, message) => v.pipe(schema, v.check(isValid, message)),
  state: toStandardJsonSchema,
};

// ArkType's own clone does not recognize a date while the simulator has replaced `Date`.
const { type } = scope({}, { clone: (it) => structuredClone(it) });
const arkType: Library = {
  fields: {
    token: ["string", "=", newToken],
    note: "string?",
    credits: "number.integer = 7",
    name: "string.trim?",
    at: "Date?",
    big: "bigint?",
    bytes: "TypedArray.Uint8?",
    secret: [type("string").narrow(() => true), "?"],
  },
  integer: "number.integer",
  object: (fields, isStrict) => type({ ...fields, "+": isStrict ? "reject" : "delete" }),
  array: (item) => item.array(),
  refine: (schema, isValid, message) =>
    schema.narrow((it, context) => isValid(it) || context.reject({ message })),
  state: (schema) => schema,
};

export const libraries: Record<string, Library> = {
  zod,
  "zod/mini": zodMini,
  Valibot: valibot,
  ArkType: arkType,
};

/** Returns a schema of zod as another library would offer it, which hides its transforms. */
export function foreign(schema) {
  const { validate, jsonSchema } = schema["~standard"];
  return { "~standard": { version: 1, vendor: "other", validate, jsonSchema } };
}
