/**
 * The application: probes, guards, the node's own routes, and the groups of
 * routes that plugins contribute.
 *
 * The order is the policy. Probes come first and say nothing but a status.
 * Then the Host check. Then groups that are open. Then the token, so that
 * without it even the existence of a path stays unknown. Then the node's own
 * routes, then the plugins', each if the token's scope suffices. What an open group says is not there is told without
 * one. Hono takes no routes after its first request, so
 * a changed list of groups means a new application, built when next asked.
 */
import { type Context, Hono, type Next } from "hono";
import { Buffer } from "node:buffer";
import { hash } from "node:crypto";
import type {
  AdminOperation,
  AdminRoutes,
  AdminScope,
  AdminVisitor,
} from "../../core/contracts/admin.ts";
import type { NodeControl } from "../../core/contracts/node.ts";
import { isReady } from "../shared/readiness.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { errorFields, type Host } from "../../core/kernel/host.ts";
import type { Access, Grant } from "./access.ts";
import { chunksOf, limitBody, requestError } from "../shared/http/body.ts";
import {
  isInternal,
  notAllowed,
  problem,
  problemOf,
  problemResponse,
} from "../shared/http/problem.ts";
import type { Route } from "./routes.ts";

/** What an application is built from. */
export interface AppParts {
  readonly control: NodeControl;
  /** Creates the node's own routes. Called once, at the first request. */
  createRoutes(): readonly Route[];
  /** Throws unless the request names a host that is taken here. */
  checkHost(request: Request): void;
  readonly access: Access;
  readonly host: Host;
  /** How long a bounded body may take to arrive, in ms. */
  readonly bodyTimeoutMs: number;
}

/** What a request carries along: the first group's 404, which says more than ours. */
interface Env {
  Variables: { missing: Response | undefined; grant: Grant };
  Bindings: { requestId: string; isBounded: boolean; owner: AdminRoutes | undefined };
}

/** Where a group may be mounted: plain segments, since Hono would read `:` and `*` as patterns. */
const mountable = /^\/$|^(\/[\w.~-]+)+$/;

/** `/` or a path, as the Hono pattern of everything at and below it. */
function pattern(path: string): string {
  return path === "/" ? "/*" : `${path}/*`;
}

/** True if some request could go to both. */
function overlap(a: string, b: string): boolean {
  const under = (inner: string, outer: string) =>
    outer === "/" || inner === outer || inner.startsWith(`${outer}/`);
  return under(a, b) || under(b, a);
}

/** Renders a thrown value; what is our fault is logged with its stack. */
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
  parts: AppParts,
  routes: readonly Route[],
  groups: readonly AdminRoutes[],
): Hono<Env> {
  const { control, host, access } = parts;
  const app = new Hono<Env>();
  app.onError((error, { req, env }) => failure(error, req.raw, env.requestId, host));
  app.notFound((context) => {
    const { pathname } = new URL(context.req.url);
    if (!isOpen(control)) return notReady();
    return context.get("missing") ??
      problemResponse(problem("not_found", `nothing is served at ${pathname}`));
  });

  app.get("/livez", () => new Response(null, { status: 200 }));
  app.get("/readyz", () => {
    const serving = isReady(control) && control.health().status !== "unhealthy";
    return new Response(null, { status: serving ? 200 : 503 });
  });
  for (const path of ["/livez", "/readyz"]) app.all(path, () => notAllowed("GET"));

  app.use("*", async ({ req }, next) => {
    parts.checkHost(req.raw);
    if (access.refresh !== undefined) await access.refresh();
    await next();
  });
  for (const route of routes.filter((it) => it.scope === "open")) own(app, route);
  const guarded = groups.filter((it) => it.open !== true);
  mount(app, groups.filter((it) => it.open === true), guarded, parts);
  app.use("*", async (context, next) => {
    const { raw } = context.req;
    const missing = context.get("missing");
    // The plugin that knows the visitor's token may not have started.
    if (!isOpen(control) && !access.grantOf(raw)) return notReady();
    if (missing !== undefined && !access.grantOf(raw)) return missing;
    context.set("grant", access.check(raw));
    access.count(context.get("grant"), raw);
    if (raw.body !== null && context.env.isBounded) context.req.raw = await arrived(raw, parts);
    await next();
  });
  for (const route of routes.filter((it) => it.scope !== "open")) own(app, route);
  for (const path of new Set(routes.map((it) => it.path))) {
    const allowed = routes.filter((it) => it.path === path).map((it) => it.method);
    app.all(path, () => notAllowed(allowed.join(", ")));
  }
  mount(app, guarded, [], parts);
  return app;
}

/** The scope that a route takes. */
export function scopeOf({ scope, method }: AdminOperation): AdminScope | "open" {
  return scope ?? (method === "GET" ? "read" : "operate");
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

/** Whether a group has said that whoever may read may ask this. */
function isForReaders({ scope, operations = [] }: AdminRoutes, { method, url }: Request): boolean {
  const asked = new URL(url).pathname.split("/");
  return scope === "read" || operations.some((it) => {
    const words = it.path.split("/");
    return it.method === method && scopeOf(it) === "read" && words.length === asked.length &&
      words.every((word, i) => word.startsWith(":") || word === asked[i]);
  });
}

/** Hangs a route of the node's own into an application. What it tells has an ETag. */
function own(app: Hono<Env>, route: Route): void {
  app.on(route.method, route.path, async (context) => {
    if (scopeOf(route) === "operate") mustOperate(context.get("grant"));
    const response = await route.answer(context);
    const { status, headers } = response;
    const isStream = headers.get("content-type") === "text/event-stream";
    if (route.method !== "GET" || status !== 200 || isStream) return response;
    const body = await response.text();
    const tag = `"${hash("sha1", body, "base64url")}"`;
    headers.set("etag", tag);
    const isKnown = context.req.header("if-none-match")?.includes(tag);
    return new Response(isKnown ? null : body, { status: isKnown ? 304 : 200, headers });
  });
}

/** The request once all its body is here. @throws `invalid_argument` when that takes too long. */
async function arrived(request: Request, { host, bodyTimeoutMs }: AppParts): Promise<Request> {
  const late = new AbortController();
  using _limit = host.after(bodyTimeoutMs, () => {
    late.abort(
      new MycnetError("invalid_argument", `body: not received within ${bodyTimeoutMs} ms`),
    );
  });
  const { url, method, headers, signal } = request;
  const chunks = await Array.fromAsync(chunksOf(request.body!, late.signal));
  return new Request(url, { method, headers, signal, body: Buffer.concat(chunks) });
}

/**
 * Whether all is there that plugins serve. So it is on a node that drains: balancers in front of it
 * take their time to see that it is not ready, and whatever they send is passed on to other nodes.
 */
function isOpen({ ready, draining }: NodeControl): boolean {
  return ready || draining;
}

/** What is served here comes and goes as the node starts, reloads and stops. */
function notReady(): Response {
  return problemResponse({
    ...problem("closed", "the node is starting, reloading or stopping"),
    mayHaveRun: false,
  });
}

/** Says of a request whether it carries the token, once somebody wants to know. */
function visitorOf(request: Request, { access }: AppParts): AdminVisitor {
  return {
    get administers() {
      return access.grantOf(request)?.scope === "operate";
    },
    get name() {
      return access.grantOf(request)?.name;
    },
  };
}

/** Hangs groups into an application; a 404 passes on to the next that matches, at last to those of `later`. */
function mount(
  app: Hono<Env>,
  groups: readonly AdminRoutes[],
  later: readonly AdminRoutes[],
  parts: AppParts,
): void {
  groups.forEach((group, index) => {
    const others = [...groups.slice(index + 1), ...later];
    const shared = others.some((it) => overlap(it.path, group.path));
    const answer = async (context: Context<Env>, next: Next) => {
      const { raw } = context.req;
      const { owner } = context.env;
      if (owner !== undefined && owner !== group) return await next();
      let response: Response;
      try {
        if (group.open !== true && !isForReaders(group, raw)) mustOperate(context.get("grant"));
        // A body can be read once; whoever may have to pass it on reads a copy.
        const request = shared && owner === undefined && raw.body !== null ? raw.clone() : raw;
        response = await group.fetch(request, visitorOf(raw, parts));
      } catch (error) {
        response = failure(error, raw, context.env.requestId, parts.host);
      }
      if (response.status !== 404) return response;
      if (context.get("missing") === undefined) context.set("missing", response);
      await next();
    };
    app.all(pattern(group.path), answer);
  });
}

/** The application whose groups of routes come and go. */
export class AdminApp {
  readonly #parts: AppParts;
  readonly #groups: AdminRoutes[] = [];
  readonly #idPrefix: string;
  #requests = 0;
  #routes: readonly Route[] | undefined;
  #app: Hono<Env> | undefined;

  constructor(parts: AppParts) {
    this.#parts = parts;
    this.#idPrefix = Math.floor(parts.host.wallTime()).toString(36);
  }

  /** Adds a group until disposed. A path that cannot be mounted is logged and left out. */
  add(group: AdminRoutes, plugin: string): Disposable {
    if (!mountable.test(group.path)) {
      this.#parts.host.log.error(
        "Cannot mount a plugin's routes: the path must have the form /word/word",
        {
          plugin,
          path: group.path,
        },
      );
      return { [Symbol.dispose]() {} };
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

  /** The group that lists this very operation and takes a body of any length: it alone gets the request. */
  #ownerOf(request: Request): AdminRoutes | undefined {
    if (request.body === null) return undefined;
    const { pathname } = new URL(request.url);
    return this.#groups.find(({ unboundedBodies, operations = [] }) =>
      unboundedBodies &&
      operations.some((it) => it.method === request.method && it.path === pathname)
    );
  }

  /** True for what goes to a group that takes bodies of any length, and to no other that would need a copy. */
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
      this.#routes ??= this.#parts.createRoutes();
      this.#app ??= build(this.#parts, this.#routes, this.#groups);
      const owner = this.#ownerOf(request);
      const isBounded = request.body === null || (owner === undefined && !this.#unbounded(request));
      response = await this.#app.fetch(isBounded ? limitBody(request) : request, {
        requestId,
        isBounded,
        owner,
      });
    } catch (error) {
      response = failure(error, request, requestId, this.#parts.host);
    }
    try {
      response.headers.set("x-request-id", requestId);
    } catch {
      // The headers of a plugin's redirect, or of what it fetched, cannot be changed.
    }
    return response;
  }
}
