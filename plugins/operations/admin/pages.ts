/** The admin routes for browsers: the dashboard, its sign-in, and the OpenAPI document. */
import { hash } from "node:crypto";
import { z } from "zod";
import { type AdminRoutes, MycnetError } from "../../../core/mod.ts";
import type { Access } from "./access.ts";
import { servedOperations } from "./mounts.ts";
import { loadResponseSchemas, openApi } from "./openapi.ts";
import { json } from "../../shared/http/problem.ts";
import type { NodeView } from "./summaries.ts";
import {
  type AdminRoute,
  type AdminRouteInput,
  operationOf,
  typedRoute,
} from "../../shared/http/router.ts";
import type { JsonResponse } from "../../shared/http/route_types.ts";

const session = "/api/v1/session";
const codeBody = z.strictObject({ scope: z.enum(["read", "operate"]).optional() });

const mediaTypes: Readonly<Record<string, string>> = {
  html: "text/html",
  css: "text/css",
  js: "text/javascript",
  svg: "image/svg+xml",
};
/**
 * Takes a browser from `/ops` to `/ops/`, where the page's relative URLs are right. The node cannot
 * redirect it: an application that mounts the endpoint passes on both paths as `/`.
 */
const addSlash = 'if (!location.pathname.endsWith("/")) location.pathname += "/";';
/** Forbids other inline code, other origins, strings as markup, and framing. */
const policy = "default-src 'none'; style-src 'self'; img-src 'self'; " +
  `script-src 'self' 'sha256-${hash("sha256", addSlash, "base64")}'; ` +
  "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
  "require-trusted-types-for 'script'";

/** The files need no token, because they are the same on every node. */
const fileRoutes = (["/", "/docs", "/dashboard/:file"] as const).map((path) =>
  typedRoute("GET", path, {
    summary: "Serves the dashboard.",
    scope: "open",
    async handler({ params }) {
      const name = params.file ?? "index.html";
      const text = (await import("./dashboard/files.ts")).files.get(name);
      if (text === undefined) throw new MycnetError("not_found", "the dashboard has no such file");
      const headers = {
        "content-type": `${mediaTypes[name.split(".")[1]]}; charset=utf-8`,
        "content-security-policy": policy,
        "cross-origin-opener-policy": "same-origin",
        "x-content-type-options": "nosniff",
        "cache-control": "no-cache",
      };
      const body = path === "/" ? text.replace("</title>", `$&<script>${addSlash}</script>`) : text;
      return new Response(body, { headers });
    },
  })
);

/** Creates the routes. @param table The endpoint's other built-in routes. */
export function pageRoutes(
  view: NodeView,
  access: Access,
  table: readonly AdminRoute[],
  groups: Iterable<AdminRoutes>,
) {
  const setCookie = ({ request }: AdminRouteInput) =>
    json({}, 200, { "set-cookie": access.cookieFor(request) });
  const routes = [
    typedRoute("POST", `${session}/code`, {
      summary:
        "Creates a single-use sign-in code. Open /#code=<code> in a browser within ten minutes.",
      scope: "read",
      body: codeBody,
      async handler({ request, body }) {
        await access.ended.load();
        return { code: access.createSignInCode(request, body.scope) };
      },
    }),
    typedRoute("GET", session, {
      summary: "Returns the caller's token name and scope, or an empty object if unauthenticated.",
      scope: "open",
      handler({ request }) {
        const { name, scope } = access.grantOf(request) ?? {};
        return json({ name, scope });
      },
    }),
    typedRoute("POST", session, {
      summary: "Exchanges the sign-in code in the Mycnet-Code header for a session cookie, " +
        "and ends the session that it replaces.",
      scope: "open",
      async handler(input) {
        const response = setCookie(input); // First, since a refused code replaces nothing.
        await access.signOut(input.request);
        return response;
      },
    }),
    typedRoute("DELETE", session, {
      summary: "Ends the session, and clears its cookie.",
      scope: "open",
      async handler(input) {
        await access.signOut(input.request);
        return setCookie(input);
      },
    }),
    typedRoute("GET", "/openapi.json", {
      summary: "Returns this API description as OpenAPI 3.1.",
      async handler(): Promise<JsonResponse<object>> {
        const all = [
          ...table.map(operationOf),
          ...routes.map(operationOf),
          ...[...groups].flatMap(servedOperations),
        ];
        const hasGateway = [...groups].some(({ path }) => path === "/services");
        const services = hasGateway ? view.services()?.list() ?? [] : [];
        const responses = await loadResponseSchemas();
        return json(openApi(view.control.runtimeVersion, all, services, responses));
      },
    }),
  ];
  return [...routes, ...fileRoutes];
}
