/** Changes that span several records, and the jobs that finish a deletion. */
import { CallError, defineQueue, type Node, type TransactionBodyContext } from "@mycnet/runtime";
import { z } from "zod";
import {
  type Article,
  articles,
  type Comment,
  comments,
  favorites,
  follows,
  tags,
  users,
} from "./model.ts";

const articleCleanup = defineQueue("article-cleanup", { version: 1, input: z.string() });
const userCleanup = defineQueue("user-cleanup", { version: 1, input: z.string() });

/** Locks a user, who then cannot be deleted while a record that refers to them is added. */
async function lockUser(tx: TransactionBodyContext, id: string): Promise<void> {
  if (!await tx.table(users).get(id)) throw new CallError("not_found", "the user was deleted");
}

async function countTags(tx: TransactionBodyContext, before: string[], after: string[]) {
  for (const name of new Set([...before, ...after].sort())) {
    const change = Number(after.includes(name)) - Number(before.includes(name));
    if (change === 0) continue;
    const count = ((await tx.table(tags).get(name))?.articles ?? 0) + change;
    if (count > 0) await tx.table(tags).put(name, { articles: count });
    else await tx.table(tags).delete(name);
  }
}

export function createArticle(node: Node, key: string, state: Article): Promise<void> {
  return node.transaction(async (tx) => {
    await lockUser(tx, state.authorId);
    await tx.table(articles).insert(key, state);
    await countTags(tx, [], state.tags);
  });
}

export function updateArticle(node: Node, key: string, edit: Partial<Article>): Promise<Article> {
  return node.transaction(async (tx) => {
    const before = await tx.table(articles).get(key);
    const after = await tx.table(articles).update(key, edit);
    await countTags(tx, before!.tags, after.tags);
    return after;
  });
}

export function deleteArticle(node: Node, key: string): Promise<void> {
  return node.transaction(async (tx) => {
    const before = await tx.table(articles).get(key);
    await tx.table(articles).delete(key);
    await countTags(tx, before?.tags ?? [], []);
    await tx.queue(articleCleanup).add(key);
  });
}

export function addFavorite(node: Node, userId: string, articleId: string): Promise<void> {
  const key = `${userId}/${articleId}`;
  return node.transaction(async (tx) => {
    await lockUser(tx, userId);
    if (await tx.table(favorites).get(key)) return;
    const { createdAt } = await tx.table(articles)
      .update(articleId, (it) => ({ favorites: it.favorites + 1 }));
    await tx.table(favorites).insert(key, { articleId, articleCreatedAt: createdAt });
  });
}

export function removeFavorite(node: Node, userId: string, articleId: string): Promise<void> {
  return node.transaction(async (tx) => {
    if (!await tx.table(favorites).delete(`${userId}/${articleId}`)) return;
    const article = await tx.table(articles).get(articleId);
    if (article) await tx.table(articles).update(articleId, { favorites: article.favorites - 1 });
  });
}

export function addFollow(node: Node, userId: string, followeeId: string): Promise<void> {
  return node.transaction(async (tx) => {
    for (const id of [userId, followeeId].sort()) await lockUser(tx, id);
    await tx.table(follows).put(`${userId}/${followeeId}`, { followeeId });
  });
}

export function addComment(
  node: Node,
  authorId: string,
  articleId: string,
  body: string,
): Promise<Comment> {
  return node.transaction(async (tx) => {
    await lockUser(tx, authorId);
    const { lastCommentId: id } = await tx.table(articles)
      .update(articleId, (it) => ({ lastCommentId: it.lastCommentId + 1 }));
    const state = { id, articleId, authorId, body, createdAt: new Date() };
    await tx.table(comments).insert(`${articleId}/${id}`, state);
    return state;
  });
}

export function deleteUser(node: Node, id: string): Promise<void> {
  return node.transaction(async (tx) => {
    await tx.table(users).delete(id);
    await tx.queue(userCleanup).add(id);
  });
}

/** Deletes what refers to a deleted article or user. Each step is safe to repeat after a crash. */
export function workOnCleanups(node: Node): void {
  node.work(articleCleanup, async (articleId) => {
    await node.table(comments).deleteMany({ index: "byArticle", where: { articleId } });
    await node.table(favorites).deleteMany({ index: "byArticle", where: { articleId } });
  });
  node.work(userCleanup, async (id) => {
    for await (const { key } of node.table(articles).index("byAuthor", { authorId: id })) {
      await deleteArticle(node, key);
    }
    for await (const { state } of node.table(favorites).partition(id).list()) {
      await removeFavorite(node, id, state.articleId);
    }
    await node.table(comments).deleteMany({ index: "byAuthor", where: { authorId: id } });
    await node.table(follows).deleteMany({ prefix: `${id}/` });
    await node.table(follows).deleteMany({ index: "byFollowee", where: { followeeId: id } });
  });
}
