// Conduit's API on three nodes in one process.
//
//   deno test -P examples/conduit/app_test.ts
import type { IndexQuery } from "@mycnet/runtime";
import { createTestCluster } from "@mycnet/runtime/testing";
import assert from "node:assert/strict";
import { api } from "./api.ts";
import { hostConduit } from "./app.ts";
import { userNamed } from "./lists.ts";
import { articles, comments, favorites, follows, maxFollowed, tables } from "./model.ts";

async function untilEmpty(query: IndexQuery): Promise<void> {
  for await (const page of query.watch()) if (page.length === 0) return;
}

Deno.test("Conduit on three nodes", async (t) => {
  await using cluster = await createTestCluster(3);
  const [node, , third] = cluster.nodes;
  const apps = cluster.nodes.map((it) => api(it, "a secret for tests"));
  await Promise.all(cluster.nodes.flatMap(hostConduit).map((it) => it.whenReady()));
  let turn = 0;

  /** Each request goes to the next node. */
  const visitor = (token?: string) => async (request: string, body?: unknown) => {
    const [method, path] = request.split(" ");
    const response = await apps[turn++ % apps.length].request(`/api${path}`, {
      method,
      headers: token ? { authorization: `Token ${token}` } : {},
      body: JSON.stringify(body),
    });
    assert.ok(response.status < 500, `${request} has failed`);
    return { status: response.status, ...response.body && await response.json() };
  };
  const guest = visitor();
  const password = "long enough";
  const register = (username: string, email = `${username}@example.com`) =>
    guest("POST /users", { user: { username, email, password } });
  const member = async (name: string) => visitor((await register(name)).user.token);
  async function write(who: typeof guest, title: string, tagList: string[]) {
    await new Promise((resolve) => setTimeout(resolve, 2)); // Gives each article its own time.
    const draft = { title, description: `About ${title}`, body: "Text", tagList };
    return `/articles/${(await who("POST /articles", { article: draft })).article.slug}`;
  }
  async function titles(query: string, who = guest) {
    const { articles, articlesCount } = await who(`GET /articles${query}`);
    return `${articles.map((it: { title: string }) => it.title)} of ${articlesCount}`;
  }

  const [ada, bob, cleo] = await Promise.all(["ada", "bob", "cleo"].map(member));
  const moss = await write(ada, "Moss", ["green", "soft"]);
  const fern = await write(bob, "Fern", ["green"]);
  const rock = await write(ada, "Rock", ["hard"]);

  await t.step("only one of several concurrent sign-ups gets a name", async () => {
    const all = await Promise.all([1, 2, 3].map((n) => register("dan", `dan${n}@example.com`)));
    assert.deepEqual(all.map((it) => it.status).sort(), [201, 409, 409]);
    assert.deepEqual(Object.keys((await register("eve", "ADA@example.com")).errors), ["email"]);
  });

  await t.step("a partial update keeps the other fields", async () => {
    await cleo("PUT /user", { user: { email: "new@example.com", bio: "Hello" } });
    const logIn = (email: string) => guest("POST /users/login", { user: { email, password } });
    assert.equal((await logIn("new@example.com")).user.bio, "Hello");
    assert.equal((await logIn("cleo@example.com")).status, 401);
  });

  await t.step("lists are filtered, ordered and paged", async () => {
    assert.equal(await titles(""), "Rock,Fern,Moss of 3");
    assert.equal(await titles("?offset=1&limit=1"), "Fern of 3");
    assert.equal(await titles("?tag=green"), "Fern,Moss of 2");
    assert.equal(await titles("?author=ada"), "Rock,Moss of 2");
    assert.equal(await titles("?author=ada&tag=green"), "Moss of 1");
    assert.equal(await titles("?author=nobody"), " of 0");
    assert.equal((await guest("GET /tags")).tags[0], "green");
  });

  await t.step("concurrent and repeated favourites count once for each user", async () => {
    await Promise.all([ada, ada, bob, cleo, cleo].map((who) => who(`POST ${fern}/favorite`)));
    await bob(`DELETE ${fern}/favorite`);
    await cleo(`POST ${moss}/favorite`);
    const shown = (await cleo(`GET ${fern}`)).article;
    assert.deepEqual([shown.favoritesCount, shown.favorited], [2, true]);
    assert.equal(await titles("?favorited=cleo"), "Fern,Moss of 2");
    assert.equal(await titles("?favorited=cleo&tag=soft"), "Moss of 1");
  });

  await t.step("the feed merges the followed authors", async () => {
    await cleo("POST /profiles/ada/follow");
    await cleo("POST /profiles/bob/follow");
    await ada("POST /profiles/bob/follow");
    assert.equal(await titles("/feed?offset=1", cleo), "Fern,Moss of 3");
    assert.equal(await titles("/feed", ada), "Fern of 1");
    assert.equal(await titles("/feed", bob), " of 0");
    assert.equal((await guest("GET /articles/feed")).status, 401);
  });

  await t.step("only its author edits an article, and a new title moves it", async () => {
    const edit = { article: { title: "Stone", tagList: ["grey"] } };
    assert.equal((await bob(`PUT ${rock}`, edit)).status, 403);
    const { slug } = (await ada(`PUT ${rock}`, edit)).article;
    assert.equal((await guest(`GET /articles/${slug}`)).article.description, "About Rock");
    assert.equal((await guest(`GET ${rock}`)).status, 404);
    assert.deepEqual((await guest("GET /tags")).tags.sort(), ["green", "grey", "soft"]);
  });

  await t.step("concurrent comments get different ids", async () => {
    const note = { comment: { body: "Nice" } };
    const all = await Promise.all(
      [bob, ada, cleo].map((who) => who(`POST ${fern}/comments`, note)),
    );
    assert.deepEqual(all.map((it) => it.comment.id).sort(), [1, 2, 3]);
    const deletion = `DELETE ${fern}/comments/${all[0].comment.id}`;
    assert.deepEqual([(await ada(deletion)).status, (await bob(deletion)).status], [403, 204]);
    assert.equal((await guest(`GET ${fern}/comments`)).comments.length, 2);
    await bob(`POST ${moss}/comments`, note);
  });

  await t.step("two nodes go on without the third", async () => {
    apps.pop();
    await cluster.remove(third);
    await write(bob, "Reed", []);
    assert.equal(await titles(""), "Reed,Stone,Fern,Moss of 4");
  });

  await t.step("deleting a user deletes all that refers to them", async () => {
    const followeeId = (await userNamed(node, "ada"))!.key;
    const slug = moss.split("/")[2];
    const articleId = (await node.table(articles).index("bySlug", { slug }).first())!.key;
    assert.equal((await ada("DELETE /user")).status, 204);
    assert.equal((await ada("GET /user")).status, 401);
    await untilEmpty(node.table(follows).index("byFollowee", { followeeId }));
    await untilEmpty(node.table(comments).index("byArticle", { articleId }));
    await untilEmpty(node.table(favorites).index("byArticle", { articleId }));
    const counts = await Promise.all(tables.map((it) => node.table(it).count()));
    assert.deepEqual(counts, [3, 2, 1, 1, 1, 1]);
    assert.equal((await guest(`GET ${fern}`)).article.favoritesCount, 1);
    assert.equal((await register("ada")).status, 201);
  });

  await t.step("a user follows no more authors than a feed can show", async () => {
    const { key } = (await userNamed(node, "cleo"))!;
    const others = Array.from({ length: maxFollowed - 1 }, (_, at) => `user-${at}`);
    await node.table(follows).importMany(
      others.map((followeeId) => ({ key: `${key}/${followeeId}`, state: { followeeId } })),
    );
    assert.equal((await cleo("POST /profiles/ada/follow")).status, 422);
    assert.equal(await titles("/feed", cleo), "Reed,Fern of 2");
  });
});
