/** Describes the methods of a service as OpenAPI operations. */
import {
  hasByteItems,
  type JsonSchema,
  type MethodDescription,
  publishedService,
  type ServiceDescription,
} from "../../../core/mod.ts";
import { maxKeyBytes } from "../calls/idempotency_key.ts";
import {
  anyProblem,
  failure,
  type OpenApiDocument,
  problemResponseOf,
} from "./openapi_document.ts";
import { fieldsOf, requiredOf, schemasOfField } from "./schema_variants.ts";

const file = { "application/octet-stream": { schema: { type: "string", format: "binary" } } };
const sessionKey = {
  name: "key",
  in: "query",
  required: true,
  description: "The session's key: 1 to 256 bytes of UTF-8.",
  schema: { type: "string" },
};
const idempotencyKey = {
  name: "idempotency-key",
  in: "header",
  description: "A repeat of the request with this key gets the first answer, and does not run " +
    "again. An anonymous client's key must contain a random UUID.",
  schema: { type: "string", minLength: 1, maxLength: maxKeyBytes },
};
const downloadHeaders = ["range", "if-range", "if-match", "if-none-match"]
  .map((name) => ({ name, in: "header", schema: { type: "string" } }));
const downloadResponses = {
  206: { description: "The range that was asked for, if the method offers ranges.", content: file },
  304: { description: "The file has the ETag of `if-none-match`." },
};
/** The HTTP status of a declared error that names none. */
const defaultErrorStatus = 422;

/** How one gateway offers a service. */
export interface Offering {
  /** Returns the HTTP methods by which a method is called. */
  httpMethodsOf(method: MethodDescription): readonly string[];
  /** Returns the alternatives of OpenAPI's `security`. */
  securityOf(method: string): readonly object[];
}

/** Adds a service's operations: a POST for each method, and a PUT or GET for a file. */
export function addService(
  document: OpenApiDocument,
  service: ServiceDescription,
  { httpMethodsOf, securityOf }: Offering,
): void {
  const published = publishedService(service);
  const errors = errorResponses(document, published);
  for (const [at, described] of service.methods.entries()) {
    const { name, kind, input, output, streamItem, uploadItem } = published.methods[at];
    const id = `${service.name}.${name}`;
    const inputSchema = document.addSchema(`${id}.input`, input);
    const givesFile = hasByteItems(described, "streamItem");
    const answer = kind === "stream" || kind === "duplex"
      ? {
        ...document.content(`${id}.item`, streamItem, "text/event-stream"),
        ...(givesFile && file),
      }
      : document.content(`${id}.output`, output);
    const operation = (
      operationId: string,
      content: object,
      request: object,
      responses = {},
    ): object => ({
      operationId,
      summary: `Calls ${name} (${kind}) of ${service.name}, version ${service.version}.`,
      tags: [`service ${service.name}`],
      security: securityOf(name),
      ...request,
      responses: {
        200: { description: "The method's result.", content },
        ...responses,
        ...errors,
        default: failure,
      },
    });
    const requestBody = kind === "upload" || kind === "duplex"
      ? {
        required: true,
        content: document.content(`${id}.upload`, uploadItem, "application/x-ndjson"),
      }
      : { required: isRequired(input), content: { "application/json": { schema: inputSchema } } };
    const keys = [
      ...service.session ? [sessionKey] : [],
      ...kind === "unary" ? [idempotencyKey] : [],
    ];
    const item: Record<string, object> = {
      post: operation(id, answer, { ...(keys.length > 0 && { parameters: keys }), requestBody }),
    };
    const parameters = input ? queryParameters(document, inputSchema, isRequired(input)) : [];
    const httpMethods = httpMethodsOf(described);
    if (httpMethods.includes("PUT")) {
      const requestBody = { required: true, content: file };
      item.put = operation(`${id}.put`, answer, { parameters, requestBody });
    }
    if (httpMethods.includes("GET") && givesFile) {
      const request = { parameters: [...parameters, ...downloadHeaders] };
      item.get = operation(`${id}.get`, file, request, downloadResponses);
    }
    document.paths[`/services/${service.name}/${name}`] = item;
  }
}

/** False where a schema may accept a missing input, which JSON Schema does not tell for certain. */
function isRequired(input: JsonSchema | undefined): boolean {
  if (input?.type === undefined || "default" in input) return false;
  return input.type !== "object" || "required" in input;
}

/** Describes an input that is in the query. */
function queryParameters(
  document: OpenApiDocument,
  input: JsonSchema,
  isInputRequired: boolean,
): object[] {
  const describe = (name: string, schema: JsonSchema, required: boolean): object => {
    const plain = plainForm(document, schema);
    const form = plain ? { schema: plain } : { content: { "application/json": { schema } } };
    return { name, in: "query", required, ...form };
  };
  const objects = document.variantsOf(input).filter(fieldsOf);
  if (objects.length === 0) return [describe("input", input, isInputRequired)];
  const names = new Set(objects.flatMap((it) => Object.keys(fieldsOf(it)!)));
  return Array.from(names, (name) => {
    const schemas = schemasOfField(objects, name);
    const isAlwaysRequired = objects.every((it) => requiredOf(it).includes(name));
    return describe(name, schemas.length > 1 ? { anyOf: schemas } : schemas[0], isAlwaysRequired);
  });
}

/**
 * Describes a parameter that is written without JSON: a date as ISO 8601, and a list of plain values
 * by repeating the parameter. Returns undefined for any other object or list.
 */
function plainForm(
  document: OpenApiDocument,
  schema: JsonSchema,
  isItem = false,
): JsonSchema | undefined {
  const variants = document.variantsOf(schema);
  if (variants.every(({ type }) => type !== "object" && type !== "array")) return schema;
  const forms = variants.map((variant) => {
    if (variant.type === "object") return fieldsOf(variant)?.$date;
    if (variant.type !== "array") return variant;
    if (isItem || "prefixItems" in variant) return undefined;
    const items = plainForm(document, Object(variant.items), true);
    return items && { ...variant, items };
  });
  if (forms.includes(undefined)) return undefined;
  return forms.length > 1 ? { anyOf: forms } : forms[0];
}

/** Returns a response for each status of the declared errors. The gateway may use that status too. */
function errorResponses(
  document: OpenApiDocument,
  { name: service, errors = {}, httpStatuses = {} }: ServiceDescription,
): Record<number, object> {
  const statusOf = (error: string): number => httpStatuses[error] ?? defaultErrorStatus;
  const responses: Record<number, object> = {};
  for (const [status, names] of Map.groupBy(Object.keys(errors), statusOf)) {
    const declared = names.map((name) => {
      const data = document.addSchema(`${service}.errors.${name}`, errors[name]);
      const properties = { error: { type: "string", const: name }, data };
      const required = Object.keys(errors[name]).length > 0 ? ["error", "data"] : ["error"];
      return { allOf: [anyProblem, { type: "object", required, properties }] };
    });
    const description = `A declared error: ${names.join(", ")}.`;
    responses[status] = problemResponseOf(description, { anyOf: [...declared, anyProblem] });
  }
  return responses;
}
