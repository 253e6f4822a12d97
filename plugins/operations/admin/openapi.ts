/** Generates the OpenAPI 3.1 document from the admin routes and the service directory. */
import {
  type AdminOperation,
  hasByteItems,
  type JsonSchema,
  jsonSchemaOf,
  type ServiceListing,
} from "../../../core/mod.ts";
import { failure, OpenApiDocument } from "../../shared/http/openapi_document.ts";
import { addService } from "../../shared/http/openapi_services.ts";
import { scopeOf } from "../../shared/http/router.ts";

const text = { type: "string" };

/** The schemas of what the built-in routes answer, as `deno task generate` derives them. */
export interface ResponseSchemas {
  /** Of JSON answers, by method and path, such as `GET /api/v1/queues/:queue`. */
  readonly bodies: Readonly<Record<string, JsonSchema>>;
  /** Of the items of event streams, by method and path. */
  readonly items: Readonly<Record<string, JsonSchema>>;
  /** The schemas that those refer to, by name. */
  readonly components: Readonly<Record<string, JsonSchema>>;
}

/** Loads them only when they are asked for, which spares every node's start and memory. */
export async function loadResponseSchemas(): Promise<ResponseSchemas> {
  const { default: text } = await import("./response_schemas.json", { with: { type: "text" } });
  return JSON.parse(text);
}

/** Returns the document. */
export function openApi(
  version: string,
  operations: readonly AdminOperation[],
  services: readonly ServiceListing[],
  builtIn: ResponseSchemas,
): object {
  const document = new OpenApiDocument(builtIn.components);
  const { paths } = document;
  const ids = new Set<string>();
  for (const it of operations) {
    const method = it.method.toLowerCase();
    const words = it.path.replace("/api/v1", "").match(/\w+/g) ?? [];
    const item = paths[it.path.replace(/:(\w+)/g, "{$1}")] ??= {};
    if (method in item) continue; // The first declaration handles the request.
    const operationId = claimId(ids, [method, ...words].join("_"));
    const answer = it.response === undefined
      ? builtInContent(builtIn, `${it.method} ${it.path}`)
      : document.content(`${operationId}.response`, jsonSchemaOf(it.response));
    item[method] = {
      operationId,
      summary: it.summary,
      tags: words.slice(0, 1),
      security: it.scope === "open" ? [] : [{ token: [scopeOf(it)] }],
      parameters: parametersOf(it),
      requestBody: it.body && { content: document.content(operationId, jsonSchemaOf(it.body)) },
      responses: { "2XX": { description: "Success.", content: answer }, default: failure },
    };
  }
  for (const { service } of services) {
    addService(document, service, {
      httpMethodsOf: (method) => hasByteItems(method, "uploadItem") ? ["POST", "PUT"] : ["POST"],
      securityOf: () => [{ token: ["operate"] }],
    });
  }
  const token = { type: "http", scheme: "bearer" };
  return document.complete({ title: "mycnet admin", version }, { token });
}

function builtInContent({ bodies, items }: ResponseSchemas, route: string): object | undefined {
  if (!(route in bodies || route in items)) return undefined;
  return {
    ...route in bodies && { "application/json": { schema: bodies[route] } },
    ...route in items && { "text/event-stream": { schema: items[route] } },
  };
}

/** Adds an id to `taken`, with a number appended if it is there already, and returns it. */
function claimId(taken: Set<string>, wanted: string): string {
  let id = wanted;
  for (let n = 2; taken.has(id); n++) id = `${wanted}_${n}`;
  taken.add(id);
  return id;
}

function parametersOf({ path, query }: AdminOperation): object[] {
  const inPath = [...path.matchAll(/:(\w+)/g)]
    .map(([, name]) => ({ name, in: "path", required: true, schema: text }));
  const { properties = {}, required = [] } = (query ? jsonSchemaOf(query) : {}) as {
    properties?: Record<string, JsonSchema>;
    required?: string[];
  };
  const inQuery = Object.entries(properties).map(([name, schema]) => ({
    name,
    in: "query",
    ...(required.includes(name) && { required: true }),
    description: schema.description,
    schema,
  }));
  return [...inPath, ...inQuery];
}
