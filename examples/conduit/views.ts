/** The JSON form of records, as one viewer sees them. What a deleted user wrote is left out. */
import type { Node } from "@mycnet/runtime";
import type { Preview } from "./lists.ts";
import { type Comment, favorites, follows, type Row, users } from "./model.ts";

export class Views {
  /** @param viewerId is undefined for a guest. */
  constructor(readonly node: Node, readonly viewerId: string | undefined) {}

  /** Returns a profile for each id, or undefined if that user has been deleted. */
  async profiles(ids: string[]) {
    const [states, followed] = await Promise.all([
      this.node.table(users).getMany(ids),
      this.node.table(follows).getMany(this.#keysOfViewer(ids)),
    ]);
    return states.map((it, at) =>
      it && { username: it.username, bio: it.bio, image: it.image, following: !!followed[at] }
    );
  }

  async previews(rows: Row<Preview>[]) {
    const [authors, favorited] = await Promise.all([
      this.profiles(rows.map((it) => it.state.authorId)),
      this.node.table(favorites).getMany(this.#keysOfViewer(rows.map((it) => it.key))),
    ]);
    return rows.map(({ state }, at) => ({
      slug: state.slug,
      title: state.title,
      description: state.description,
      tagList: state.tags,
      createdAt: state.createdAt,
      updatedAt: state.updatedAt,
      favoritesCount: state.favorites,
      favorited: !!favorited[at],
      author: authors[at],
    })).filter((it) => it.author);
  }

  async comments(states: Comment[]) {
    const authors = await this.profiles(states.map((it) => it.authorId));
    return states.map(({ id, body, createdAt }, at) => (
      { id, body, createdAt, updatedAt: createdAt, author: authors[at] }
    )).filter((it) => it.author);
  }

  /** Returns the keys that relate the viewer to some users or articles. A guest has none. */
  #keysOfViewer(ids: string[]): string[] {
    return this.viewerId === undefined ? [] : ids.map((id) => `${this.viewerId}/${id}`);
  }
}
