/** The data of bench/conduit.ts. Both sides compute the same records from the number of articles. */
import { createHash } from "node:crypto";
import type { Article, Row, User } from "../../examples/conduit/model.ts";

export const secret = "a secret for the benchmark";
/** The users who follow so many authors. All others follow four. */
export const readers = { of50: 1, of500: 2 } as const;
/** About one article in 76 has this tag. */
export const rareTag = "t59";

const userCount = 1000;
const tagCount = 60;

/** Returns the same bytes for the same name. */
function bytesOf(name: string, length: number): Uint8Array {
  return createHash("shake128", { outputLength: length }).update(name).digest();
}

/** Returns the same numbers from 0 to below 1 for the same name. */
function fractionsOf(name: string, count: number): number[] {
  const view = new DataView(Uint8Array.from(bytesOf(name, 4 * count)).buffer);
  return Array.from({ length: count }, (_, at) => view.getUint32(4 * at) / 2 ** 32);
}

/** Returns `count` different numbers below `limit`. */
function sample(name: string, count: number, limit: number): number[] {
  const drawn = fractionsOf(name, 4 * count).map((it) => Math.floor(it * limit));
  return [...new Set(drawn)].slice(0, count);
}

function uuidOf(name: string): string {
  return bytesOf(name, 16).toHex().replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

const words = Array.from(
  { length: 3000 },
  (_, at) => String.fromCharCode(...bytesOf(`word ${at}`, 2 + at % 8).map((it) => 97 + it % 26)),
);

function textOf(name: string, count: number): string {
  return fractionsOf(name, count).map((it) => words[Math.floor(it * words.length)]).join(" ");
}

/** Tags have a Zipfian distribution. */
function tagAt(fraction: number): string {
  return `t${Math.floor(1.5 * ((tagCount + 1.5) / 1.5) ** fraction - 1.5)}`;
}

export const userId = (user: number): string => uuidOf(`user ${user}`);
const articleId = (article: number): string => uuidOf(`article ${article}`);
const dateOf = (article: number): Date => new Date(Date.UTC(2026, 0, 1, 0, 20 * article));

export function* userRows(): Generator<Row<User>> {
  for (let at = 0; at < userCount; at++) {
    const names = { email: `u${at}@example.com`, username: `u${at}` };
    const state = { ...names, passwordHash: "x:y", bio: textOf(`bio ${at}`, 8), image: null };
    yield { key: userId(at), state };
  }
}

export function* followRows(): Generator<Row<{ followeeId: string }>> {
  const counts: Record<number, number> = { [readers.of50]: 50, [readers.of500]: 500 };
  for (let at = 0; at < userCount; at++) {
    for (const followeeId of sample(`follows ${at}`, counts[at] ?? 4, userCount).map(userId)) {
      yield { key: `${userId(at)}/${followeeId}`, state: { followeeId } };
    }
  }
}

function favoritesOf(user: number, articles: number): number[] {
  return sample(`favorites ${user}`, user === readers.of50 ? 200 : 8, articles);
}

export function* favoriteRows(
  articles: number,
): Generator<Row<{ articleId: string; articleCreatedAt: Date }>> {
  for (let user = 0; user < userCount; user++) {
    for (const at of favoritesOf(user, articles)) {
      const state = { articleId: articleId(at), articleCreatedAt: dateOf(at) };
      yield { key: `${userId(user)}/${state.articleId}`, state };
    }
  }
}

export function* articleRows(articles: number, from = 0): Generator<Row<Article>> {
  const favorites = new Uint32Array(articles);
  for (let user = 0; user < userCount; user++) {
    for (const at of favoritesOf(user, articles)) favorites[at]++;
  }
  for (let at = from; at < articles; at++) {
    const state = {
      slug: `a-${at}`,
      title: textOf(`title ${at}`, 6),
      description: textOf(`description ${at}`, 15),
      body: textOf(`body ${at}`, 300),
      tags: [...new Set(fractionsOf(`tags ${at}`, 3).map(tagAt))].sort(),
      authorId: userId(sample(`author ${at}`, 1, userCount)[0]),
      createdAt: dateOf(at),
      updatedAt: dateOf(at),
      favorites: favorites[at],
      lastCommentId: 0,
    };
    yield { key: articleId(at), state };
  }
}
