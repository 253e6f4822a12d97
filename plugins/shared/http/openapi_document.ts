/** Builds an OpenAPI 3.1 document, for the admin endpoint and the public gateway. */
import type { JsonSchema } from "../../../core/mod.ts";
import { resolve, variantsOf } from "./schema_variants.ts";

const components = "#/components/schemas/";
const text = { type: "string" };
const problemSchema = {
  type: "object",
  required: ["status", "code", "detail", "remedy"],
  properties: {
    status: { type: "integer" },
    code: text,
    detail: text,
    remedy: text,
    reason: text,
    mayHaveRun: { type: "boolean" },
    retryAfterMs: { type: "integer" },
    errors: {
      type: "array",
      items: {
        type: "object",
        required: ["field", "message"],
        properties: { field: text, message: text },
      },
    },
  },
};

/** Refers to the schema of any problem document. */
export const anyProblem: JsonSchema = { $ref: "#/components/schemas/mycnet.problem" };
/** Refers to the response of any failure. */
export const failure: object = { $ref: "#/components/responses/problem" };

/** Returns the response that has a problem document. */
export function problemResponseOf(description: string, schema: JsonSchema): object {
  return { description, content: { "application/problem+json": { schema } } };
}

/** The paths and schemas of a document. */
export class OpenApiDocument {
  /** The operations, by path and HTTP method in lower case. */
  readonly paths: Record<string, Record<string, object>> = {};
  readonly #schemas: Record<string, unknown>;

  constructor(schemas: Readonly<Record<string, JsonSchema>> = {}) {
    this.#schemas = { ...schemas, "mycnet.problem": problemSchema };
  }

  /**
   * Registers a schema as a component, and returns a reference to it. Each part that it refers to
   * becomes a component too, since generators of clients follow no reference into a schema.
   */
  addSchema(name: string, schema: JsonSchema = {}): { $ref: string } {
    const key = name.replace(/[^\w.-]/g, "_");
    const keys = new Map([["#", key]]);
    const replacer = (keyword: string, value: unknown): unknown => {
      if (keyword === "$defs") return undefined;
      if (keyword !== "$ref" || typeof value !== "string" || !value.startsWith("#")) return value;
      return components + keys.getOrInsert(value, `${key}.${keys.size}`);
    };
    // The loop also visits the parts that the replacer adds.
    for (const [pointer, partKey] of keys) {
      this.#schemas[partKey] = JSON.parse(JSON.stringify(resolve(pointer, schema) ?? {}, replacer));
    }
    return { $ref: components + key };
  }

  /** Returns the alternatives of a schema of this document. See `variantsOf`. */
  variantsOf(schema: JsonSchema): JsonSchema[] {
    return variantsOf(schema, { components: { schemas: this.#schemas } });
  }

  /** Like {@linkcode addSchema}, but returns the `content` of a request or response. */
  content(name: string, schema: JsonSchema | undefined, type = "application/json"): object {
    return { [type]: { schema: this.addSchema(name, schema) } };
  }

  /** Returns the document. */
  complete(info: { title: string; version: string }, securitySchemes: object): object {
    const problem = problemResponseOf("A problem document (RFC 9457).", anyProblem);
    const components = { schemas: this.#schemas, responses: { problem }, securitySchemes };
    // Relative to the document, so that it also holds under an application's prefix.
    const servers = [{ url: "." }];
    return { openapi: "3.1.0", info, servers, paths: this.paths, components };
  }
}
