/**
 * The Hono application of the admin endpoint.
 *
 * The order of its handlers is the access policy:
 * 1. Probes, which reveal only a status.
 * 2. The Host check.
 * 3. Open routes and groups. Their 404 is returned without a token.
 * 4. The token check, so that an anonymous client cannot learn which paths exist.
 * 5. Built-in routes, then the plugins' groups, each behind its scope check.
 *
 * Hono accepts no routes after its first request, so a change of groups rebuilds the application.
 */
import { type Context, Hono, type Next } from "hono";
import { hash } from "node:crypto";
import { unescape } from "node:querystring";
import {
  type AdminOperation,
  type AdminRoutes,
  type AdminScope,
  type AdminVisitor,
  errorFields,
  type Host,
  MycnetError,
  type NodeControl,
} from "../../../core/mod.ts";
import { isServing } from "../../shared/node/readiness.ts";
import { unservedPath } from "./absent_routes.ts";
import type { Access, Grant } from "./access.ts";
import { isMountable, isServed, isUnder } from "./mounts.ts";
import { Misses } from "./misses.ts";
import { readerResponse } from "./views/user_data.ts";
import { bytesOf, limitBody, maxBodyBytes, requestError } from "../../shared/http/body.ts";
import {
  isInternal,
  notAllowed,
  problem,
  problemOf,
  problemResponse,
} from "../../shared/http/problem.ts";
import { type AdminRoute, routerOf, runRoute, scopeOf } from "../../shared/http/router.ts";

/** The dependencies of the application. */
export interface AdminAppDependencies {
  readonly control: NodeControl;
  /** Creates the built-in routes. Called once, at the first request. */
  createRoutes(): readonly AdminRoute[];
  /** Throws unless the request names an allowed host. */
  checkHost(request: Request): void;
  readonly access: Access;
  readonly host: Host;
  /** How long a bounded body may take to arrive, in ms. */
  readonly bodyTimeoutMs: number;
}

/** Per-request state. `misses` is set once a group has passed the request on. */
interface Env {
  Variables: { misses: Misses | undefined; grant: Grant };
  Bindings: { requestId: string; isBounded: boolean; owner: AdminRoutes | undefined };
}

/** Returns the Hono pattern that matches a path and everything below it. */
function pattern(path: string): string {
  return path === "/" ? "/*" : `${path}/*`;
}

/** True if a request could match both mount points. */
function overlap(a: string, b: string): boolean {
  return isUnder(a, b) || isUnder(b, a);
}

/** Renders a thrown value as a problem document, and logs internal errors. */
function failure(thrown: unknown, request: Request, requestId: string, { log }: Host): Response {
  const error = requestError(thrown, request);
  if (isInternal(error)) {
    log.error("Admin request failed", {
      requestId,
      method: request.method,
      path: new URL(request.url).pathname,
      ...errorFields(error),
    });
  }
  const document = problemOf(error);
  return problemResponse(
    document,
    document.status === 401 ? { "www-authenticate": 'Bearer realm="mycnet"' } : undefined,
  );
}

/** Builds one application; its routes are final. */
function build(
  deps: AdminAppDependencies,
  routes: readonly AdminRoute[],
  groups: readonly AdminRoutes[],
): Hono<Env> {
  const { control, host, access } = deps;
  const app = new Hono<Env>();
  app.onError((error, { req, env }) => failure(error, req.raw, env.requestId, host));
  app.notFound((context) => {
    const { pathname } = new URL(context.req.url);
    if (!isOpen(control)) return notReady();
    return context.get("misses")?.response() ?? unservedPath(pathname, control);
  });

  app.get("/livez", () => new Response(null, { status: 200 }));
  app.get("/readyz", () => new Response(null, { status: isServing(control) ? 200 : 503 }));
  for (const path of ["/livez", "/readyz"]) app.all(path, () => notAllowed("GET"));

  app.use("*", async ({ req }, next) => {
    deps.checkHost(req.raw);
    if (access.refresh !== undefined) await access.refresh();
    if (req.raw.headers.has("cookie")) await access.ended.load();
    await next();
  });
  for (const route of routes.filter((it) => it.scope === "open")) mountBuiltIn(app, route, deps);
  const guarded = groups.filter((it) => it.open !== true);
  mount(app, groups.filter((it) => it.open === true), guarded, deps);
  app.use("*", async (context, next) => {
    const { raw } = context.req;
    const missing = context.get("misses")?.response();
    // The plugin that knows the visitor's token may not have started.
    if (!isOpen(control) && !access.grantOf(raw)) return notReady();
    if (missing !== undefined && !access.grantOf(raw)) return missing;
    context.set("grant", access.check(raw));
    access.count(context.get("grant"), raw);
    const { owner, isBounded } = context.env;
    // A token that may not use the route must not have its larger body buffered.
    if (owner !== undefined && isForOperators(owner, raw)) mustOperate(context.get("grant"));
    if (raw.body !== null && isBounded) context.req.raw = await bufferBody(raw, deps);
    await next();
  });
  for (const route of routes.filter((it) => it.scope !== "open")) mountBuiltIn(app, route, deps);
  for (const path of new Set(routes.map((it) => it.path))) {
    const allowed = routes.filter((it) => it.path === path).map((it) => it.method);
    app.all(path, () => notAllowed(allowed.join(", ")));
  }
  mount(app, guarded, [], deps);
  return app;
}

function mustOperate({ name, scope }: Grant): void {
  if (scope === "operate") return;
  throw new MycnetError(
    "permission_denied",
    `token "${name}" has the scope read, but this request needs the scope operate`,
    {
      remedy:
        "Use the node's admin token, or a token from plugins.admin.tokens with the scope operate.",
    },
  );
}

/** Returns the most specific of the operations that a group lists for a request. */
function operationsFor(group: AdminRoutes, request: Request): readonly AdminOperation[] {
  const router = routerOf(group);
  if (router !== undefined) {
    const route = router.routeFor(request);
    return route === undefined ? [] : [route];
  }
  const { method, url } = request;
  const asked = new URL(url).pathname.split("/");
  const listed = (group.operations ?? []).filter((it) => {
    const words = it.path.split("/");
    return it.method === method && words.length === asked.length &&
      words.every((word, i) => word.startsWith(":") || word === unescape(asked[i]));
  });
  // The most specific operations decide, so `/:id` does not open `/secret` to readers.
  const parameters = listed.map((it) => it.path.split("/:").length);
  return listed.filter((_, i) => parameters[i] === Math.min(...parameters));
}

/** Returns the scope that a group declares for a request, or undefined if it lists no such route. */
function declaredScope(group: AdminRoutes, request: Request): AdminScope | undefined {
  const scopes = operationsFor(group, request).map(scopeOf);
  if (scopes.length === 0) return undefined;
  const isRouted = routerOf(group) !== undefined;
  return scopes.every((it) => it === "read" || (it === "open" && isRouted)) ? "read" : "operate";
}

/** True if a request to a group needs the scope `operate`. */
function isForOperators(group: AdminRoutes, request: Request): boolean {
  return group.open !== true && group.scope !== "read" && declaredScope(group, request) !== "read";
}

/** Mounts a built-in route. Its GET responses have an ETag. */
function mountBuiltIn(app: Hono<Env>, route: AdminRoute, deps: AdminAppDependencies): void {
  app.on(route.method, route.path, async (context) => {
    if (scopeOf(route) === "operate") mustOperate(context.get("grant"));
    const { req } = context;
    const visitor = visitorOf(req.raw, deps);
    const input = { request: req.raw, visitor, params: req.param(), query: req.query() };
    const whole = await runRoute(route, input);
    const response = visitor.administers ? whole : await readerResponse(route, whole);
    const { status, headers } = response;
    const isStream = headers.get("content-type") === "text/event-stream";
    if (route.method !== "GET" || status !== 200 || isStream) return response;
    const body = await response.text();
    const tag = `"${hash("sha1", body, "base64url")}"`;
    headers.set("etag", tag);
    const isKnown = req.header("if-none-match")?.includes(tag);
    return new Response(isKnown ? null : body, { status: isKnown ? 304 : 200, headers });
  });
}

/** Buffers a request's body. @throws `invalid_argument` if it does not arrive in time. */
async function bufferBody(
  request: Request,
  { host, bodyTimeoutMs }: AdminAppDependencies,
): Promise<Request> {
  const late = new AbortController();
  using _limit = host.after(bodyTimeoutMs, () => {
    late.abort(
      new MycnetError("invalid_argument", `body: not received within ${bodyTimeoutMs} ms`),
    );
  });
  const { url, method, headers, signal } = request;
  const body = await bytesOf(request.body!, late.signal);
  return new Request(url, { method, headers, signal, body });
}

/**
 * True if all plugins have mounted their routes. That includes a draining node: load balancers are
 * slow to notice that it is not ready, and it forwards their requests to other nodes.
 */
function isOpen({ ready, draining }: NodeControl): boolean {
  return ready || draining;
}

/** The response while routes may be missing because the node starts, reloads or stops. */
function notReady(): Response {
  return problemResponse({
    ...problem("closed", "the node is starting, reloading or stopping"),
    mayHaveRun: false,
  });
}

/** Returns a request's visitor. The token is checked on each access. */
function visitorOf(request: Request, { access }: AdminAppDependencies): AdminVisitor {
  return {
    get administers() {
      return access.grantOf(request)?.scope === "operate";
    },
    get name() {
      return access.grantOf(request)?.name;
    },
  };
}

/** Passes a request to a group, and hides from a reader the users' data in the answer. */
async function fetchFor(
  group: AdminRoutes,
  request: Request,
  visitor: AdminVisitor,
): Promise<Response> {
  const [operation] = visitor.administers ? [] : operationsFor(group, request);
  const response = await group.fetch(request, visitor);
  return operation === undefined ? response : await readerResponse(operation, response);
}

/**
 * Mounts groups. A request goes on to the next matching group, and finally to `later`, after a 404,
 * a declared path's 405, or a reader's 403 for a route that the group does not list.
 */
function mount(
  app: Hono<Env>,
  groups: readonly AdminRoutes[],
  later: readonly AdminRoutes[],
  deps: AdminAppDependencies,
): void {
  groups.forEach((group, index) => {
    const others = [...groups.slice(index + 1), ...later];
    const shared = others.some((it) => overlap(it.path, group.path));
    const answer = async (context: Context<Env>, next: Next) => {
      const { raw } = context.req;
      const { owner } = context.env;
      if (owner !== undefined && owner !== group) return await next();
      let response: Response;
      let isAdmitted = false;
      try {
        if (isForOperators(group, raw)) mustOperate(context.get("grant"));
        isAdmitted = true;
        // A body can be read only once, so a group that may fall through gets a copy.
        const request = shared && owner === undefined && raw.body !== null ? raw.clone() : raw;
        response = await fetchFor(group, request, visitorOf(raw, deps));
      } catch (error) {
        response = failure(error, raw, context.env.requestId, deps.host);
      }
      const { status } = response;
      const isWrongMethod = status === 405 && routerOf(group) !== undefined;
      const isRefused = status === 403 && !isAdmitted;
      if (status !== 404 && !isWrongMethod && !isRefused) return response;
      const isDeclared = declaredScope(group, raw) !== undefined;
      if (isDeclared && status !== 404) return response;
      const misses = context.get("misses") ?? new Misses();
      misses.add(response, isDeclared);
      context.set("misses", misses);
      await next();
    };
    app.all(pattern(group.path), answer);
  });
}

/** The admin application. Groups of routes can be added and removed while it runs. */
export class AdminApp {
  readonly #deps: AdminAppDependencies;
  readonly #groups: AdminRoutes[] = [];
  readonly #idPrefix: string;
  #requests = 0;
  #routes: readonly AdminRoute[] | undefined;
  #app: Hono<Env> | undefined;

  constructor(deps: AdminAppDependencies) {
    this.#deps = deps;
    this.#idPrefix = Math.floor(deps.host.wallTime()).toString(36);
  }

  /** Adds a group until disposed. A path that cannot be mounted is logged and left out. */
  add(group: AdminRoutes, plugin: string): Disposable {
    if (!isMountable(group.path)) {
      this.#deps.host.log.error(
        "Cannot mount a plugin's routes: the path must have the form /word/word",
        {
          plugin,
          path: group.path,
        },
      );
      return { [Symbol.dispose]() {} };
    }
    for (const { path } of group.operations?.filter((it) => !isServed(it, group)) ?? []) {
      this.#deps.host.log.error(
        "Cannot serve a plugin's route: its path must start with the path of its group",
        { plugin, path, group: group.path },
      );
    }
    this.#groups.push(group);
    this.#app = undefined;
    return {
      [Symbol.dispose]: () => {
        const at = this.#groups.indexOf(group);
        if (at < 0) return;
        this.#groups.splice(at, 1);
        this.#app = undefined;
      },
    };
  }

  /**
   * Returns the limit of a request's body. If its route has a limit of its own, only that route's
   * group gets the request, since another would need a copy of the body.
   */
  #bodyLimitOf(request: Request): { maxBytes: number; owner?: AdminRoutes } {
    if (request.body === null) return { maxBytes: maxBodyBytes };
    for (const group of this.#groups) {
      const [operation] = operationsFor(group, request);
      if (operation === undefined) continue;
      const maxBytes = operation.maxBodyBytes ?? (group.unboundedBodies ? Infinity : undefined);
      return maxBytes === undefined ? { maxBytes: maxBodyBytes } : { maxBytes, owner: group };
    }
    return { maxBytes: this.#unbounded(request) ? Infinity : maxBodyBytes };
  }

  /** True if every group that may get this request accepts unbounded bodies. */
  #unbounded(request: Request): boolean {
    if (!this.#groups.some((it) => it.unboundedBodies)) return false;
    const { pathname } = new URL(request.url);
    const groups = this.#groups.filter(({ path }) => overlap(pathname, path));
    return groups.length > 0 && groups.every((it) => it.unboundedBodies === true);
  }

  /** Answers a request. Never rejects. */
  async fetch(request: Request): Promise<Response> {
    const given = request.headers.get("x-request-id") ?? "";
    const requestId = /^[\w.-]{1,64}$/.test(given)
      ? given
      : `${this.#idPrefix}-${++this.#requests}`;
    let response: Response;
    try {
      this.#routes ??= this.#deps.createRoutes();
      this.#app ??= build(this.#deps, this.#routes, this.#groups);
      const { maxBytes, owner } = this.#bodyLimitOf(request);
      const isBounded = maxBytes !== Infinity;
      response = await this.#app.fetch(isBounded ? limitBody(request, maxBytes) : request, {
        requestId,
        isBounded,
        owner,
      });
    } catch (error) {
      response = failure(error, request, requestId, this.#deps.host);
    }
    try {
      response.headers.set("x-request-id", requestId);
    } catch {
      // The headers of a redirect or of a fetched response are immutable.
    }
    return response;
  }
}
