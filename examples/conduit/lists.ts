/** Finds pages of articles. */
import { anyOf, type IndexQuery, type Node } from "@mycnet/runtime";
import {
  type Article,
  articles,
  favorites,
  follows,
  maxFollowed,
  type Row,
  type User,
  users,
} from "./model.ts";

/** Lists leave out the body, which is most of an article's size. */
const previewFields = [
  "slug",
  "title",
  "description",
  "tags",
  "authorId",
  "createdAt",
  "updatedAt",
  "favorites",
] as const;

export type Preview = Pick<Article, typeof previewFields[number]>;
export type Found = { items: Row<Preview>[]; total: number };
type Range = { offset: number; limit: number };
type Filter = { tag?: string; author?: string; favorited?: string };

export function userNamed(node: Node, username: string): Promise<Row<User> | undefined> {
  return node.table(users).index("byUsername", { username }).first();
}

/** Returns the newest articles that match a filter. */
export async function listArticles(node: Node, filter: Filter, range: Range): Promise<Found> {
  const author = filter.author ? await userNamed(node, filter.author) : undefined;
  const fan = filter.favorited ? await userNamed(node, filter.favorited) : undefined;
  if ((filter.author && !author) || (filter.favorited && !fan)) return { items: [], total: 0 };
  if (fan) return await listFavorites(node, fan.key, author?.key, filter.tag, range);
  return await newestOf(chooseIndex(node, author?.key, filter.tag), range);
}

/** Returns the newest articles of the authors that a user follows. */
export async function feed(node: Node, userId: string, range: Range): Promise<Found> {
  const followed = await Array.fromAsync(node.table(follows).partition(userId).list());
  const authorIds = followed.slice(0, maxFollowed).map((it) => it.state.followeeId);
  const query = node.table(articles).index("byAuthor", { authorId: anyOf(authorIds) });
  return await newestOf(query, range);
}

function newestOf(query: IndexQuery<Article>, range: Range): Promise<Found> {
  return query.page({ ...range, order: "desc", fields: previewFields, count: true });
}

function chooseIndex(node: Node, authorId?: string, tags?: string): IndexQuery<Article> {
  const table = node.table(articles);
  if (authorId && tags) return table.index("byAuthorAndTag", { authorId, tags });
  if (authorId) return table.index("byAuthor", { authorId });
  if (tags) return table.index("byTag", { tags });
  return table.index("newest", {});
}

async function listFavorites(
  node: Node,
  userId: string,
  authorId: string | undefined,
  tag: string | undefined,
  range: Range,
): Promise<Found> {
  const query = node.table(favorites).partition(userId).index("newest", {});
  if (!authorId && !tag) {
    const { items, total } = await query.page({ ...range, order: "desc", count: true });
    return { items: await articlesOf(node, items), total };
  }
  // No index spans two tables, so this rare combination filters all of the user's favourites.
  const matches = (await articlesOf(node, await Array.fromAsync(query.list({ order: "desc" }))))
    .filter(({ state }) => !authorId || state.authorId === authorId)
    .filter(({ state }) => !tag || state.tags.includes(tag));
  return { items: matches.slice(range.offset, range.offset + range.limit), total: matches.length };
}

/** Loads the articles that favourites refer to, without those that have been deleted. */
async function articlesOf(node: Node, rows: Row<{ articleId: string }>[]): Promise<Row<Article>[]> {
  const keys = rows.map((it) => it.state.articleId);
  const states = await node.table(articles).getMany(keys);
  return states.flatMap((state, at) => state ? [{ key: keys[at], state }] : []);
}
