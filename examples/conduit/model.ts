/** The tables of Conduit. */
import { defineTable } from "@mycnet/runtime";
import { z } from "zod";

/** A record with its key. */
export type Row<State> = { readonly key: string; readonly state: State };

const user = z.object({
  email: z.string(),
  username: z.string(),
  passwordHash: z.string(),
  bio: z.string().nullable(),
  image: z.string().nullable(),
});
export type User = z.infer<typeof user>;

/** The key is a UUID. */
export const users = defineTable("user", {
  state: user,
  indexes: {
    byEmail: { on: ["email"], unique: true },
    byUsername: { on: ["username"], unique: true },
  },
});

const article = z.object({
  slug: z.string(),
  title: z.string(),
  description: z.string(),
  body: z.string(),
  tags: z.array(z.string()),
  authorId: z.string(),
  createdAt: z.date(),
  updatedAt: z.date(),
  favorites: z.int(),
  lastCommentId: z.int(),
});
export type Article = z.infer<typeof article>;

/** The key is a UUID, because the slug changes with the title. */
export const articles = defineTable("article", {
  shards: 8,
  state: article,
  indexes: {
    bySlug: { on: ["slug"], unique: true },
    newest: { on: [], orderBy: "createdAt" },
    byAuthor: { on: ["authorId"], orderBy: "createdAt" },
    byTag: { on: ["tags"], orderBy: "createdAt" },
    byAuthorAndTag: { on: ["authorId", "tags"], orderBy: "createdAt" },
  },
});

const comment = z.object({
  id: z.int(),
  articleId: z.string(),
  authorId: z.string(),
  body: z.string(),
  createdAt: z.date(),
});
export type Comment = z.infer<typeof comment>;

/** The key is `<article>/<id>`. */
export const comments = defineTable("comment", {
  state: comment,
  indexes: {
    byArticle: { on: ["articleId"], orderBy: "id" },
    byAuthor: { on: ["authorId"] },
  },
});

/** The key is `<user>/<article>`. The article's date is copied, to order a user's favourites. */
export const favorites = defineTable("favorite", {
  partitioned: true,
  state: z.object({ articleId: z.string(), articleCreatedAt: z.date() }),
  indexes: {
    newest: { on: [], orderBy: "articleCreatedAt" },
    byArticle: { on: ["articleId"] },
  },
});

/** The key is `<follower>/<followee>`. */
export const follows = defineTable("follow", {
  partitioned: true,
  state: z.object({ followeeId: z.string() }),
  indexes: { byFollowee: { on: ["followeeId"] } },
});

/** A feed is one query, and `anyOf` takes this many values. */
export const maxFollowed = 1000;

/** The key is the tag. Its record counts the articles that have it. */
export const tags = defineTable("tag", {
  state: z.object({ articles: z.int() }),
  indexes: { popular: { on: [], orderBy: "articles" } },
});

export const tables = [users, articles, comments, favorites, follows, tags];
