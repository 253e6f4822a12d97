/** The routes of articles, with their lists and comments. */
import type { Node } from "@mycnet/runtime";
import { type Context, Hono } from "hono";
import { z } from "zod";
import { feed, type Found, listArticles } from "./lists.ts";
import { type Article, articles, comments, type Row, tags } from "./model.ts";
import { type Env, fail, input, parse, signedIn, text } from "./requests.ts";
import * as writes from "./writes.ts";

const draft = z.object({
  title: text(200),
  description: text(1000),
  body: text(200_000),
  tagList: z.array(text(60)).max(20).transform((it) => [...new Set(it)].sort()).optional(),
});
const range = z.object({
  offset: z.coerce.number().int().min(0).default(0),
  limit: z.coerce.number().int().min(1).max(100).default(20),
});

function slugOf(title: string, key: string): string {
  return `${title.toLowerCase().replace(/[^\p{L}\p{N}]+/gu, "-")}-${key.slice(0, 8)}`;
}

async function findArticle(node: Node, c: Context<Env>): Promise<Row<Article>> {
  const query = node.table(articles).index("bySlug", { slug: c.req.param("slug")! });
  return await query.first() ?? fail(404, "article", "not found");
}

async function findOwnArticle(node: Node, c: Context<Env>): Promise<Row<Article>> {
  const { key } = signedIn(c);
  const row = await findArticle(node, c);
  return row.state.authorId === key ? row : fail(403, "article", "forbidden");
}

async function showArticle(c: Context<Env>, row: Row<Article>): Promise<object> {
  const [preview] = await c.var.views.previews([row]);
  if (!preview) fail(404, "article", "not found");
  return { article: { ...preview, body: row.state.body } };
}

async function showList(c: Context<Env>, { items, total }: Found): Promise<Response> {
  return c.json({ articles: await c.var.views.previews(items), articlesCount: total });
}

export function articleRoutes(node: Node): Hono<Env> {
  const app = new Hono<Env>();
  app.get("/tags", async (c) => {
    const { items } = await node.table(tags).index("popular", {}).page({ order: "desc" });
    return c.json({ tags: items.map((it) => it.key) });
  });
  app.get("/articles", async (c) => {
    return showList(c, await listArticles(node, c.req.query(), parse(range, c.req.query())));
  });
  app.get("/articles/feed", async (c) => {
    return showList(c, await feed(node, signedIn(c).key, parse(range, c.req.query())));
  });
  app.post("/articles", async (c) => {
    const authorId = signedIn(c).key;
    const { tagList: tags = [], ...texts } = await input(c, "article", draft);
    const key = crypto.randomUUID();
    const slug = slugOf(texts.title, key);
    const times = { createdAt: new Date(), updatedAt: new Date() };
    const state = { ...texts, ...times, slug, tags, authorId, favorites: 0, lastCommentId: 0 };
    await writes.createArticle(node, key, state);
    return c.json(await showArticle(c, { key, state }), 201);
  });
  app.get("/articles/:slug", async (c) => c.json(await showArticle(c, await findArticle(node, c))));
  app.put("/articles/:slug", async (c) => {
    const { key } = await findOwnArticle(node, c);
    const { tagList: tags, ...texts } = await input(c, "article", draft.partial());
    const slug = texts.title && slugOf(texts.title, key);
    const edit = { ...texts, slug, tags, updatedAt: new Date() };
    const state = await writes.updateArticle(node, key, edit);
    return c.json(await showArticle(c, { key, state }));
  });
  app.delete("/articles/:slug", async (c) => {
    await writes.deleteArticle(node, (await findOwnArticle(node, c)).key);
    return c.body(null, 204);
  });
  app.on(["POST", "DELETE"], "/articles/:slug/favorite", async (c) => {
    const change = c.req.method === "POST" ? writes.addFavorite : writes.removeFavorite;
    await change(node, signedIn(c).key, (await findArticle(node, c)).key);
    return c.json(await showArticle(c, await findArticle(node, c)));
  });
  return app;
}

export function commentRoutes(node: Node): Hono<Env> {
  const app = new Hono<Env>().basePath("/articles/:slug/comments");
  app.get("/", async (c) => {
    const articleId = (await findArticle(node, c)).key;
    const query = node.table(comments).index("byArticle", { articleId });
    const states = await Array.fromAsync(query.list({ order: "desc" }), (it) => it.state);
    return c.json({ comments: await c.var.views.comments(states) });
  });
  app.post("/", async (c) => {
    const { key } = signedIn(c);
    const { body } = await input(c, "comment", z.object({ body: text(10_000) }));
    const state = await writes.addComment(node, key, (await findArticle(node, c)).key, body);
    const [comment] = await c.var.views.comments([state]);
    return c.json({ comment }, 201);
  });
  app.delete("/:id", async (c) => {
    const viewer = signedIn(c);
    const key = `${(await findArticle(node, c)).key}/${Number(c.req.param("id"))}`;
    const state = await node.table(comments).get(key) ?? fail(404, "comment", "not found");
    if (state.authorId !== viewer.key) fail(403, "comment", "forbidden");
    await node.table(comments).delete(key);
    return c.body(null, 204);
  });
  return app;
}
