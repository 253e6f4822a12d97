/** Finds the filters that match a subject, at a cost that does not depend on their number. */
import type { TopicFilter, TopicSubject } from "../../../core/mod.ts";

/** A trie with one level for the topic's name, and one for each parameter. */
export class FilterTree<T> {
  /** The branch of null holds the filters that match any text at this level. */
  #branches: Map<string | null, FilterTree<T>> | undefined;
  #items: Set<T> | undefined;

  get isEmpty(): boolean {
    return !this.#branches?.size && !this.#items?.size;
  }

  /** Adds an item under a filter. */
  add(filter: TopicFilter, item: T, depth = 0): void {
    if (depth === filter.length) {
      this.#items ??= new Set();
      this.#items.add(item);
      return;
    }
    this.#branches ??= new Map();
    const branch = this.#branches.get(filter[depth]!) ?? new FilterTree<T>();
    this.#branches.set(filter[depth]!, branch);
    branch.add(filter, item, depth + 1);
  }

  /** Removes an item, and the branches that only it needed. */
  delete(filter: TopicFilter, item: T, depth = 0): void {
    if (depth === filter.length) return void this.#items?.delete(item);
    const branch = this.#branches?.get(filter[depth]!);
    branch?.delete(filter, item, depth + 1);
    if (branch?.isEmpty) this.#branches!.delete(filter[depth]!);
  }

  /** Returns true if any filter matches. */
  matches(subject: TopicSubject, depth = 0): boolean {
    if (depth === subject.length) return Boolean(this.#items?.size);
    return this.#branches?.get(subject[depth]!)?.matches(subject, depth + 1) === true ||
      this.#branches?.get(null)?.matches(subject, depth + 1) === true;
  }

  /** Appends the items of all matching filters to `found`, and returns it. */
  collect(subject: TopicSubject, found: T[] = [], depth = 0): T[] {
    if (depth < subject.length) {
      this.#branches?.get(subject[depth]!)?.collect(subject, found, depth + 1);
      this.#branches?.get(null)?.collect(subject, found, depth + 1);
    } else if (this.#items !== undefined) {
      for (const item of this.#items) found.push(item);
    }
    return found;
  }
}
