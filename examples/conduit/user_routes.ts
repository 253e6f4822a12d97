/** The routes of accounts and profiles. */
import type { Node } from "@mycnet/runtime";
import { type Context, Hono } from "hono";
import { sign } from "hono/jwt";
import { z } from "zod";
import { userNamed } from "./lists.ts";
import { follows, maxFollowed, type Row, type User, users } from "./model.ts";
import { hashPassword, isPassword } from "./passwords.ts";
import { type Env, fail, input, signedIn, text } from "./requests.ts";
import { addFollow, deleteUser } from "./writes.ts";

const clearable = z.string().max(2000).nullable().transform((it) => it || null);
const email = text(200).toLowerCase().pipe(z.email("is invalid"));
const credentials = z.object({ email, password: text(200) });
const signUp = z.object({ email, username: text(100), password: text(200).min(8) });
const userChanges = signUp.extend({ bio: clearable, image: clearable }).partial();

export function userRoutes(node: Node, secret: string): Hono<Env> {
  async function account({ key, state: { email, username, bio, image } }: Row<User>) {
    const token = await sign({ sub: key, exp: Math.floor(Date.now() / 1000) + 86_400 }, secret);
    return { user: { email, username, bio, image, token } };
  }

  const app = new Hono<Env>();
  app.post("/users", async (c) => {
    const { password, ...names } = await input(c, "user", signUp);
    const state = { ...names, passwordHash: await hashPassword(password), bio: null, image: null };
    const key = crypto.randomUUID();
    await node.table(users).insert(key, state);
    return c.json(await account({ key, state }), 201);
  });
  app.post("/users/login", async (c) => {
    const { email, password } = await input(c, "user", credentials);
    const row = await node.table(users).index("byEmail", { email }).first();
    const isValid = row && await isPassword(password, row.state.passwordHash);
    return isValid ? c.json(await account(row)) : fail(401, "credentials", "invalid");
  });
  app.get("/user", async (c) => c.json(await account(signedIn(c))));
  app.put("/user", async (c) => {
    const { key } = signedIn(c);
    const { password, ...changes } = await input(c, "user", userChanges);
    const passwordHash = password && await hashPassword(password);
    const state = await node.table(users).update(key, { ...changes, passwordHash });
    return c.json(await account({ key, state }));
  });
  app.delete("/user", async (c) => {
    await deleteUser(node, signedIn(c).key);
    return c.body(null, 204);
  });
  return app;
}

export function profileRoutes(node: Node): Hono<Env> {
  async function idOf(username: string): Promise<string> {
    return (await userNamed(node, username))?.key ?? fail(404, "profile", "not found");
  }
  async function show(c: Context<Env>, id: string): Promise<Response> {
    const [profile] = await c.var.views.profiles([id]);
    return c.json({ profile: profile ?? fail(404, "profile", "not found") });
  }

  const app = new Hono<Env>().basePath("/profiles/:username");
  app.get("/", async (c) => show(c, await idOf(c.req.param("username"))));
  app.post("/follow", async (c) => {
    const { key } = signedIn(c);
    const id = await idOf(c.req.param("username"));
    const followed = await node.table(follows).partition(key).count();
    if (followed >= maxFollowed) fail(422, "following", `is limited to ${maxFollowed} users`);
    await addFollow(node, key, id);
    return show(c, id);
  });
  app.delete("/follow", async (c) => {
    const { key } = signedIn(c);
    const id = await idOf(c.req.param("username"));
    await node.table(follows).delete(`${key}/${id}`);
    return show(c, id);
  });
  return app;
}
