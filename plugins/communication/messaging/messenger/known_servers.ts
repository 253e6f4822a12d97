/**
 * The other full nodes and workers that gossip or the spores know of, whatever their state.
 *
 * The spores are on disk, so they also name the nodes that went down before this one restarted.
 */
import type { NodeDescription } from "@mycnet/protocols/identity";
import { type Host, type Membership, sporeChanged, type Spores } from "../../../../core/mod.ts";

/** Lists the servers that a guaranteed broadcast must consider. */
export class KnownServers implements Disposable {
  readonly #self: Pick<NodeDescription, "id" | "cluster">;
  readonly #memberships: Iterable<Membership>;
  readonly #spores: Iterable<Spores>;
  readonly #listening: Disposable;
  /** The `loaded` promises that have settled. */
  readonly #loaded = new WeakSet<Promise<void>>();
  /** The ids with a node entry. Cached, because the table also holds all latent values. */
  #entryIds: string[] | undefined;

  constructor(
    host: Host,
    self: Pick<NodeDescription, "id" | "cluster">,
    memberships: Iterable<Membership>,
    spores: Iterable<Spores>,
  ) {
    this.#self = self;
    this.#memberships = memberships;
    this.#spores = spores;
    this.#listening = host.on(sporeChanged, ({ held }) => {
      if (held.spore.kind === "node") this.#entryIds = undefined;
    });
  }

  /** Returns a promise while the spores may still be being read from disk. */
  loading(): Promise<void> | undefined {
    for (const { loaded } of this.#spores) {
      if (this.#loaded.has(loaded)) continue;
      const settle = (): void => void this.#loaded.add(loaded);
      return loaded.then(settle, settle);
    }
    return undefined;
  }

  /** Returns the ids. One may occur twice. */
  ids(): string[] {
    this.#entryIds ??= this.#readEntryIds();
    const ids = [...this.#entryIds];
    for (const { id, node } of [...this.#memberships].flatMap((it) => it.members())) {
      if (node?.cluster === this.#self.cluster && node.type !== "hyphae") ids.push(id);
    }
    return ids.filter((id) => id !== this.#self.id);
  }

  [Symbol.dispose](): void {
    this.#listening[Symbol.dispose]();
  }

  #readEntryIds(): string[] {
    const ids: string[] = [];
    for (const { table } of this.#spores) {
      for (const { spore } of table.tier("latent").values()) {
        if (spore.kind === "node") ids.push(spore.subject);
      }
    }
    return ids;
  }
}
