/** The peer in bench/conduit.ts: Conduit's lists with Hono, and prepared statements on PostgreSQL. */
import { Hono } from "hono";
import { cors } from "hono/cors";
import { verify } from "hono/jwt";
import postgres from "postgres";
import { programArgument, serveCommands } from "../lib/program.ts";
import { articleRows, favoriteRows, followRows, secret, userRows } from "./conduit_data.ts";

const { port } = programArgument<{ port: number }>();
const sql = postgres({ host: "127.0.0.1", port, user: "bench", database: "postgres" });

async function insert(table: string, rows: IteratorObject<object>): Promise<void> {
  const statement =
    `INSERT INTO ${table} SELECT * FROM json_populate_recordset(null::${table}, $1::text::json)`;
  while (true) {
    const batch = Array.from({ length: 1000 }, () => rows.next().value).filter(Boolean);
    if (batch.length === 0) return;
    await sql.unsafe(statement, [JSON.stringify(batch)]);
  }
}

function pairOf({ key }: { key: string }): object {
  const [userId, otherId] = key.split("/");
  return { userId, otherId };
}

async function fill(articles: number): Promise<void> {
  await sql.unsafe(`
    CREATE TABLE users (id uuid PRIMARY KEY, email text UNIQUE, username text UNIQUE,
      "passwordHash" text, bio text, image text);
    CREATE TABLE articles (id uuid PRIMARY KEY, slug text UNIQUE, title text, description text,
      body text, tags text[], "authorId" uuid, "createdAt" timestamptz, "updatedAt" timestamptz);
    CREATE TABLE follows ("userId" uuid, "otherId" uuid, PRIMARY KEY ("userId", "otherId"));
    CREATE TABLE favorites (LIKE follows INCLUDING ALL)`);
  await insert("users", userRows().map(({ key, state }) => ({ id: key, ...state })));
  await insert("articles", articleRows(articles).map(({ key, state }) => ({ id: key, ...state })));
  await insert("follows", followRows().map(pairOf));
  await insert("favorites", favoriteRows(articles).map(pairOf));
  await sql.unsafe(`
    CREATE INDEX ON articles ("createdAt") INCLUDE (id);
    CREATE INDEX ON articles ("authorId", "createdAt") INCLUDE (id);
    CREATE INDEX ON articles USING gin (tags);
    CREATE INDEX ON favorites ("otherId")`);
  for (const it of ["VACUUM ANALYZE", "CHECKPOINT"]) await sql.unsafe(it);
}

const app = new Hono().use(cors());
app.on("GET", ["/api/articles", "/api/articles/feed"], async (c) => {
  const claims = await verify(
    c.req.header("authorization")!.slice("Token ".length),
    secret,
    "HS256",
  );
  const [{ id: viewer }] = await sql`SELECT * FROM users WHERE id = ${String(claims.sub)}`;
  const { tag, offset = "0" } = c.req.query();
  const matches = () => {
    if (c.req.path.endsWith("feed")) {
      return sql`"authorId" IN (SELECT "otherId" FROM follows WHERE "userId" = ${viewer})`;
    }
    return tag ? sql`tags @> ARRAY[${tag}]::text[]` : sql`true`;
  };
  const [articles, [{ count }]] = await Promise.all([
    sql`
      SELECT slug, title, description, tags AS "tagList", "createdAt", "updatedAt",
        (SELECT count(*)::int FROM favorites WHERE "otherId" = a.id) AS "favoritesCount",
        EXISTS (SELECT FROM favorites WHERE "userId" = ${viewer} AND "otherId" = a.id) AS favorited,
        (SELECT json_build_object('username', username, 'bio', bio, 'image', image, 'following',
            EXISTS (SELECT FROM follows WHERE "userId" = ${viewer} AND "otherId" = u.id))
          FROM users u WHERE u.id = a."authorId") AS author
      FROM (SELECT id FROM articles WHERE ${matches()}
        ORDER BY "createdAt" DESC LIMIT 20 OFFSET ${Number(offset)}) page
      JOIN articles a USING (id) ORDER BY "createdAt" DESC`,
    sql`SELECT count(*)::int FROM articles WHERE ${matches()}`,
  ]);
  return c.json({ articles, articlesCount: count });
});

await using server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, app.fetch);
await serveCommands("", {
  address: () => `http://127.0.0.1:${server.addr.port}`,
  fill: (articles) => fill(articles as number),
});
await sql.end();
