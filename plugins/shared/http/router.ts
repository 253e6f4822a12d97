/**
 * Declarative admin routes. Dispatch, input validation, the 405 response, the scope check and the
 * OpenAPI document all derive from one declaration per route.
 *
 * Groups use Hono's smallest router rather than a Hono application: every node loads this file,
 * including those without an admin endpoint.
 */
import { PatternRouter } from "hono/router/pattern-router";
import {
  type AdminOperation,
  type AdminRoutes,
  type AdminScope,
  type AdminVisitor,
  MycnetError,
  parseValue,
  problemsOf,
  type Schema,
} from "../../../core/mod.ts";
import { decodePath, invalidFields, limitBody, readJson } from "./body.ts";
import { json, noRoute, notAllowed } from "./problem.ts";
import type { Declares, NoQuery, PlainPath, RoutesOf, RouteType } from "./route_types.ts";

/** The argument of a route's handler. */
export interface AdminRouteInput<Body = unknown, Query = unknown> {
  /** The request. Its body has been read if the route has a `body` schema. */
  readonly request: Request;
  /** The sender. */
  readonly visitor: AdminVisitor;
  /** The decoded path parameters. */
  readonly params: Readonly<Record<string, string>>;
  /** The validated body. An empty body counts as `{}`. Undefined without a `body` schema. */
  readonly body: Body;
  /** The validated query, or its raw strings without a `query` schema. */
  readonly query: Query;
}

/** A route's description, schemas and handler. */
export interface AdminRouteOptions<Body = unknown, Query = unknown>
  extends Pick<AdminOperation, "summary" | "scope" | "view" | "maxBodyBytes" | "response"> {
  /** The schema of the JSON body. An invalid body is answered with 400. */
  readonly body?: Schema<unknown, Body>;
  /** The schema of the query parameters, as an object. An invalid query is answered with 400. */
  readonly query?: Schema<unknown, Query>;
  /** Schemas that only appear in /openapi.json, for input that the handler validates itself. */
  readonly documented?: Pick<AdminOperation, "body" | "query">;
  /** Returns a `Response`, a value to send as JSON, or nothing for 204. It may be async. */
  handler(input: AdminRouteInput<Body, Query>): unknown;
}

/** A route, as {@linkcode route} returns it. */
export interface AdminRoute extends AdminRouteOptions, Pick<AdminOperation, "method" | "path"> {}

/**
 * Declares an admin route.
 * @param path The full path. `:id` matches one segment, and `:id{.+}` the rest of the path.
 * @throws `invalid_argument` for an unknown method, or a `view` on anything but a GET without
 * parameters that the scope `read` may use.
 */
export function route<Body = undefined, Query = Readonly<Record<string, string | undefined>>>(
  method: AdminOperation["method"],
  path: string,
  options: AdminRouteOptions<Body, Query>,
): AdminRoute {
  const declared = { method, path, ...options };
  const fault = faultOf(declared);
  if (fault === undefined) return declared;
  throw new MycnetError("invalid_argument", `route ${method} ${path}: ${fault}`);
}

const methods: readonly AdminOperation["method"][] = ["GET", "POST", "PUT", "DELETE"];

/** Returns why a route is invalid, or undefined if it is valid. */
function faultOf(declared: AdminRoute): string | undefined {
  const { method, path, scope = "read", view, query, maxBodyBytes = 0 } = declared;
  if (!Number.isSafeInteger(maxBodyBytes) || maxBodyBytes < 0) {
    return `maxBodyBytes must be a whole number of bytes, not ${maxBodyBytes}`;
  }
  if (!methods.includes(method)) return `the method must be one of ${methods.join(", ")}`;
  if (view === undefined) return undefined;
  if (method !== "GET" || /\/[:*]/.test(path) || query !== undefined) {
    return `the view "${view}" needs a GET without path or query parameters`;
  }
  if (scope === "read" || scope === "open") return undefined;
  return `the view "${view}" could be read with any token, so it cannot have the scope "${scope}"`;
}

/** Returns the scope that a route requires. */
export function scopeOf({ scope, method }: AdminOperation): AdminScope | "open" {
  return scope ?? (method === "GET" ? "read" : "operate");
}

/** Returns a route as /openapi.json describes it. */
export function operationOf({ handler: _, documented, path, ...rest }: AdminRoute): AdminOperation {
  return { ...rest, ...documented, path: path.replace(/\{.*?\}(?=\/|$)/g, "") };
}

async function validate(schema: Schema<unknown, unknown>, value: unknown): Promise<unknown> {
  const result = await parseValue(schema, value);
  if (result.issues === undefined) return result.value;
  throw invalidFields(
    problemsOf(result.issues).map(({ path, message }) => ({ field: path, message })),
  );
}

/** Validates a request's input and calls the route's handler. */
export async function runRoute(
  route: AdminRoute,
  input: Omit<AdminRouteInput, "body">,
): Promise<Response> {
  const query = route.query ? await validate(route.query, input.query) : input.query;
  const given = route.body && await readJson(limitBody(input.request, route.maxBodyBytes));
  const body = route.body && await validate(route.body, given === undefined ? {} : given);
  const result = await route.handler({ ...input, query, body });
  if (result instanceof Response) return result;
  return result === undefined ? new Response(null, { status: 204 }) : json(result);
}

/** Decodes the escapes of unreserved characters and upper-cases the others (RFC 3986, 6.2.2). */
function normalizePath(path: string): string {
  return path.replace(/%[\da-f]{2}/gi, (escape) => {
    const character = String.fromCharCode(parseInt(escape.slice(1), 16));
    return /[\w.~-]/.test(character) ? character : escape.toUpperCase();
  });
}

/** Escapes a route's literal text as a URL does. The `{pattern}` of a parameter is left as it is. */
function escapeLiterals(path: string): string {
  return path.replace(
    /(\{.*?\}(?=\/|$))|%[\da-f]{2}|[^!-~]+|["<>`]/gi,
    (text, pattern) => pattern ?? (text[0] === "%" ? normalizePath(text) : encodeURI(text)),
  );
}

/** Dispatches requests to the routes of one group. The first matching route wins. */
class Router {
  readonly #routes: readonly AdminRoute[];
  #patterns: PatternRouter<AdminRoute> | undefined;

  constructor(routes: readonly AdminRoute[]) {
    this.#routes = routes;
  }

  /** Returns the route that handles a request, or undefined if none does. */
  routeFor(request: Request): AdminRoute | undefined {
    return this.#match(request.method, new URL(request.url)).route;
  }

  async fetch(request: Request, visitor: AdminVisitor): Promise<Response> {
    const url = new URL(request.url);
    const { route, encoded, allowed } = this.#match(request.method, url);
    if (route === undefined) {
      return allowed.length > 0 ? notAllowed(allowed.join(", ")) : noRoute(url.pathname);
    }
    const params = Object.fromEntries(encoded.map(([name, value]) => [name, decodePath(value)]));
    const query = Object.fromEntries(url.searchParams);
    const response = await runRoute(route, { request, visitor, params, query });
    if (request.method !== "HEAD") return response;
    await response.body?.cancel(); // Otherwise a stream would keep its resources.
    return new Response(null, response);
  }

  #match(method: string, { pathname }: URL): Match {
    if (this.#patterns === undefined) {
      this.#patterns = new PatternRouter();
      for (const route of this.#routes) {
        this.#patterns.add("ALL", escapeLiterals(route.path), route);
      }
    }
    const [matches] = this.#patterns.match("ALL", normalizePath(pathname));
    const wanted = method === "HEAD" ? "GET" : method;
    const [route, params = {}] = matches.find(([it]) => it.method === wanted) ?? [];
    const allowed = [...new Set(matches.map(([it]) => it.method))];
    return { route, encoded: Object.entries(params) as [string, string][], allowed };
  }
}

interface Match {
  readonly route: AdminRoute | undefined;
  /** The path parameters, still percent-encoded. */
  readonly encoded: readonly (readonly [name: string, value: string])[];
  /** The methods of all routes that match the path. */
  readonly allowed: readonly string[];
}

/** Keyed by a group's `operations`, because the kernel wraps the group itself in a proxy. */
const routers = new WeakMap<object, Router>();

/** Returns the router of a group that {@linkcode routeGroup} created. */
export function routerOf({ operations }: AdminRoutes): Pick<Router, "routeFor"> | undefined {
  return operations && routers.get(operations);
}

/**
 * Creates a group of routes for the `adminRoutes` slot. It answers HEAD like GET, ignores a
 * trailing slash, and answers other methods with 405.
 * @param path The mount point. The path of every route must start with it.
 */
export function routeGroup(
  path: string,
  routes: readonly AdminRoute[],
  options: Pick<AdminRoutes, "unboundedBodies"> = {},
): AdminRoutes {
  const router = new Router(routes);
  const operations = routes.map(operationOf);
  routers.set(operations, router);
  const fetch = (request: Request, visitor: AdminVisitor = { administers: false }) =>
    router.fetch(request, visitor);
  return { ...options, path, operations, fetch };
}

/** The input of a handler that reads these query parameters without a schema. */
export type RawQueryInput<Name extends string> = AdminRouteInput<
  undefined,
  { readonly [Key in Name]?: string }
>;

/** What a client sends for a schema. An annotated schema may state only its output. */
type Sent<Input, Output> = unknown extends Input ? Output : Input;

/**
 * Declares a built-in route, and keeps its types for plugins/catalog/admin_api.ts. The public
 * {@linkcode route} drops them, so that a program can put any route in the place of another.
 */
export const typedRoute = route as <
  Method extends AdminOperation["method"],
  Path extends string,
  Result,
  Body = undefined,
  Query = NoQuery,
  BodyInput = unknown,
  QueryInput = unknown,
  DocumentedBody = Sent<BodyInput, Body>,
  View extends string = never,
>(
  method: Method,
  path: Path,
  options: Pick<AdminRouteOptions, "summary" | "scope" | "maxBodyBytes"> & {
    readonly view?: View;
    readonly body?: Schema<BodyInput, Body>;
    readonly query?: Schema<QueryInput, Query>;
    readonly documented?: {
      readonly body?: Schema<DocumentedBody, unknown>;
      readonly query?: Schema;
    };
    handler(input: AdminRouteInput<Body, Query>): Result;
  },
) => NoInfer<
  & AdminRoute
  & Declares<
    RouteType<
      `${Method} ${PlainPath<Path>}`,
      Awaited<Result>,
      Sent<QueryInput, Query>,
      DocumentedBody,
      View
    >
  >
>;

/** Like {@linkcode routeGroup}, but keeps the types of routes from {@linkcode typedRoute}. */
export const typedGroup = routeGroup as <Routes extends readonly AdminRoute[]>(
  path: string,
  routes: Routes,
  options?: Pick<AdminRoutes, "unboundedBodies">,
) => AdminRoutes & Declares<RoutesOf<() => Routes>>;
