/** What all routes need: the signed-in user, validated input, and errors in RealWorld's format. */
import type { Context } from "hono";
import { HTTPException } from "hono/http-exception";
import { z } from "zod";
import type { Row, User } from "./model.ts";
import type { Views } from "./views.ts";

export type Env = { Variables: { viewer?: Row<User>; views: Views } };

export function fail(status: 401 | 403 | 404 | 422, field: string, message: string): never {
  throw new HTTPException(status, { res: Response.json({ errors: { [field]: [message] } }) });
}

export function signedIn(c: Context<Env>): Row<User> {
  return c.var.viewer ?? fail(401, "token", "is missing");
}

export function parse<T>(schema: z.ZodType<T>, value: unknown): T {
  const { data, error } = schema.safeParse(value);
  if (error) fail(422, String(error.issues[0].path[0] ?? "body"), error.issues[0].message);
  return data;
}

/** Returns one member of the request's JSON body. */
export async function input<T>(c: Context, name: string, schema: z.ZodType<T>): Promise<T> {
  return parse(schema, (await c.req.json().catch(() => null))?.[name]);
}

export function text(max: number): z.ZodString {
  return z.string().min(1, "can't be blank").max(max);
}
