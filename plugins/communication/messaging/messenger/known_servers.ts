/**
 * The other full nodes and workers that gossip or the spores know of, whatever their state.
 *
 * The spores are on disk, so they also name the nodes that went down before this one restarted.
 */
import { decode } from "@mycnet/protocols/codec";
import type { NodeDescription } from "@mycnet/protocols/identity";
import { type Host, sporeChanged, type Spores } from "../../../../core/mod.ts";
import { ephemeralTag, type JoiningMembership } from "../../../shared/node/joining.ts";

/** Lists the servers that a guaranteed broadcast must consider. */
export class KnownServers implements Disposable {
  readonly #self: Pick<NodeDescription, "id" | "cluster" | "type">;
  readonly #memberships: Iterable<JoiningMembership>;
  readonly #spores: Iterable<Spores>;
  readonly #listening: Disposable;
  /** The promises of `learning` that have settled. */
  readonly #settled = new WeakSet<Promise<void>>();
  /** The nodes with an entry. Cached, because the table also holds all latent values. */
  #entries: Map<string, boolean> | undefined;

  constructor(
    host: Host,
    self: Pick<NodeDescription, "id" | "cluster" | "type">,
    memberships: Iterable<JoiningMembership>,
    spores: Iterable<Spores>,
  ) {
    this.#self = self;
    this.#memberships = memberships;
    this.#spores = spores;
    this.#listening = host.on(sporeChanged, ({ held }) => {
      if (held.spore.kind === "node") this.#entries = undefined;
    });
  }

  /**
   * Returns a promise while a node that has just started may still learn of others: from its disk,
   * from the first exchange of spores, or by joining the gossip. It never rejects.
   */
  learning(): Promise<unknown> | undefined {
    const waits: (Promise<void> | undefined)[] = [];
    for (const spores of this.#spores) waits.push(spores.loaded, spores.catchingUp());
    for (const membership of this.#memberships) waits.push(membership.joining?.());
    const open = waits.filter((it) => it !== undefined).filter((it) => !this.#settled.has(it));
    if (open.length === 0) return undefined;
    return Promise.allSettled(open).then(() => {
      for (const wait of open) this.#settled.add(wait);
    });
  }

  /** Returns the ids, each with whether its node is ephemeral. */
  list(): Map<string, boolean> {
    this.#entries ??= this.#readEntries();
    const servers = new Map(this.#entries);
    for (const { id, node, tags } of [...this.#memberships].flatMap((it) => it.members())) {
      const isServer = node?.cluster === this.#self.cluster && node.type !== "hyphae";
      if (isServer) servers.set(id, ephemeralTag in tags);
    }
    servers.delete(this.#self.id);
    return servers;
  }

  /** True if this node needs a full node, so that knowing no other server means it has not joined. */
  get needsOthers(): boolean {
    return this.#self.type !== "sclerotia";
  }

  [Symbol.dispose](): void {
    this.#listening[Symbol.dispose]();
  }

  #readEntries(): Map<string, boolean> {
    const entries = new Map<string, boolean>();
    for (const { table } of this.#spores) {
      for (const { spore: { kind, subject, body } } of table.tier("latent").values()) {
        if (kind === "node") entries.set(subject, Object(decode(body)).ephemeral === true);
      }
    }
    return entries;
  }
}
