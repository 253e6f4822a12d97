/** A publisher's copy of another node's filters. */
import type { TopicFilter, TopicSubject } from "../../../core/mod.ts";
import { FilterTree } from "./filter_tree.ts";
import { type FiltersResponse, maxSubscriptions } from "./wire.ts";

/** The filters of one subscribing node, as of `version` of its `table`. */
export class RemoteFilters {
  table = "";
  version = 0;
  #tree = new FilterTree<number>();
  readonly #byId = new Map<number, TopicFilter>();

  matches(subject: TopicSubject): boolean {
    return this.#tree.matches(subject);
  }

  /** @throws if the node has more filters than any may have. The copy is then empty. */
  apply({ table, version, isSnapshot, changes }: FiltersResponse): void {
    if (isSnapshot) this.#clear();
    for (const [id, filter] of changes) {
      const before = this.#byId.get(id);
      if (before !== undefined) this.#tree.delete(before, id);
      this.#byId.delete(id);
      if (filter === null) continue;
      this.#byId.set(id, filter);
      this.#tree.add(filter, id);
    }
    this.table = table;
    this.version = version;
    if (this.#byId.size <= maxSubscriptions) return;
    this.#clear();
    throw new Error(`the node has more than ${maxSubscriptions} subscriptions`);
  }

  #clear(): void {
    this.table = "";
    this.#tree = new FilterTree();
    this.#byId.clear();
  }
}
