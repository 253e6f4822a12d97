/** Generates the OpenAPI 3.1 document from the admin routes and the service directory. */
import {
  type AdminOperation,
  type JsonSchema,
  jsonSchemaOf,
  publishedService,
  type ServiceListing,
} from "../../../core/mod.ts";
import { scopeOf } from "../../shared/http/router.ts";

const text = { type: "string" };
const sessionKey = {
  name: "key",
  in: "query",
  required: true,
  description: "The session's key: 1 to 256 bytes of UTF-8.",
  schema: text,
};
const problem = {
  description: "A problem document (RFC 9457).",
  content: {
    "application/problem+json": {
      schema: {
        type: "object",
        required: ["status", "code", "detail", "remedy"],
        properties: { status: { type: "integer" }, code: text, detail: text, remedy: text },
      },
    },
  },
};
const failure = { $ref: "#/components/responses/problem" };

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
  const paths: Record<string, Record<string, object>> = {};
  const schemas: Record<string, unknown> = { ...builtIn.components };
  /** Registers a schema as a component, and rebases its references to that location. */
  const content = (name: string, schema: JsonSchema = {}, type = "application/json") => {
    const key = name.replace(/[^\w.-]/g, "_");
    const $ref = `#/components/schemas/${key}`;
    schemas[key] = JSON.parse(JSON.stringify(schema).replaceAll('"$ref":"#', `"$ref":"${$ref}`));
    return { [type]: { schema: { $ref } } };
  };
  const ids = new Set<string>();
  for (const it of operations) {
    const method = it.method.toLowerCase();
    const words = it.path.replace("/api/v1", "").match(/\w+/g) ?? [];
    const item = paths[it.path.replace(/:(\w+)/g, "{$1}")] ??= {};
    if (method in item) continue; // The first declaration handles the request.
    const operationId = claimId(ids, [method, ...words].join("_"));
    const answer = it.response === undefined
      ? builtInContent(builtIn, `${it.method} ${it.path}`)
      : content(`${operationId}.response`, jsonSchemaOf(it.response));
    item[method] = {
      operationId,
      summary: it.summary,
      tags: words.slice(0, 1),
      security: it.scope === "open" ? [] : [{ token: [scopeOf(it)] }],
      parameters: parametersOf(it),
      requestBody: it.body && { content: content(operationId, jsonSchemaOf(it.body)) },
      responses: { "2XX": { description: "Success.", content: answer }, default: failure },
    };
  }
  for (const { service } of services) {
    const { methods } = publishedService(service);
    for (const { name, kind, input, output, streamItem, uploadItem } of methods) {
      const id = `${service.name}.${name}`;
      const uploads = kind === "upload" || kind === "duplex";
      const asked = content(`${id}.input`, input);
      const answered = kind === "stream" || kind === "duplex"
        ? content(`${id}.item`, streamItem, "text/event-stream")
        : content(`${id}.output`, output);
      const post = {
        operationId: id,
        summary: `Calls ${name} (${kind}) of ${service.name}, version ${service.version}.`,
        tags: [`service ${service.name}`],
        security: [{ token: ["operate"] }],
        ...(service.session && { parameters: [sessionKey] }),
        requestBody: {
          content: uploads ? content(`${id}.upload`, uploadItem, "application/x-ndjson") : asked,
        },
        responses: {
          200: { description: "The method's result.", content: answered },
          default: failure,
        },
      };
      paths[`/services/${service.name}/${name}`] = { post };
    }
  }
  const securitySchemes = { token: { type: "http", scheme: "bearer" } };
  const components = { schemas, responses: { problem }, securitySchemes };
  const info = { title: "mycnet admin", version };
  // Relative to the document, so that it also holds under an application's prefix.
  const servers = [{ url: "." }];
  return { openapi: "3.1.0", info, servers, paths, components };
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
