/** The REST API: it signs the viewer in, passes the request to a route, and reports errors. */
import { codeOf, isUniqueViolation, type Node } from "@mycnet/runtime";
import { type Context, Hono } from "hono";
import { cors } from "hono/cors";
import { HTTPException } from "hono/http-exception";
import { verify } from "hono/jwt";
import { articleRoutes, commentRoutes } from "./article_routes.ts";
import { users } from "./model.ts";
import { type Env, fail } from "./requests.ts";
import { profileRoutes, userRoutes } from "./user_routes.ts";
import { Views } from "./views.ts";

export function api(node: Node, secret: string): Hono<Env> {
  const app = new Hono<Env>().basePath("/api");
  app.use(cors(), async (c, next) => {
    const token = c.req.header("authorization")?.replace(/^Token /, "");
    if (token) {
      const claims = await verify(token, secret, "HS256").catch(() => undefined);
      const key = String(claims?.sub ?? fail(401, "token", "is invalid"));
      const state = await node.table(users).get(key) ?? fail(401, "token", "is invalid");
      c.set("viewer", { key, state });
    }
    c.set("views", new Views(node, c.var.viewer?.key));
    await next();
  });
  app.route("/", userRoutes(node, secret));
  app.route("/", profileRoutes(node));
  app.route("/", articleRoutes(node));
  app.route("/", commentRoutes(node));
  app.onError(answerError);
  return app;
}

function answerError(error: Error, c: Context<Env>): Response {
  if (error instanceof HTTPException) return error.getResponse();
  if (codeOf(error) === "not_found") return c.json({ errors: { record: ["not found"] } }, 404);
  if (isUniqueViolation(error)) {
    const field = error.details.index.slice("by".length).toLowerCase();
    return c.json({ errors: { [field]: ["has already been taken"] } }, 409);
  }
  console.error("Request failed:", c.req.method, c.req.path, codeOf(error), error.message);
  return c.json({ errors: { server: [codeOf(error) ?? "internal"] } }, 500);
}
