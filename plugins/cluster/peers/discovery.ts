/**
 * Connects discovery sources to the address book: their nodes become hints, and this node is
 * registered with them. Each source's supervisor reports and retries its failures.
 */
import {
  type DiscoveredNode,
  type Discovery,
  type Host,
  type PeerHint,
  textOf,
} from "../../../core/mod.ts";
import { followDiscovery } from "../../shared/node/follow_discovery.ts";

interface FollowSetup {
  readonly host: Host;
  readonly source: Discovery;
  /** The id of this node, which is left out. */
  readonly self: string;
  learn(hint: PeerHint): Disposable;
}

/** Turns a source's nodes into hints until disposed, then withdraws them. */
export function follow({ host, source, self, learn }: FollowSetup): Disposable {
  const held = new Map<string, Disposable>();
  const following = followDiscovery(host, source, (nodes) => {
    update(nodes.filter(({ id }) => id !== self), held, (hint, key) => {
      try {
        return learn({ ...hint, source: source.id, keep: true });
      } catch (error) {
        host.log.warn("Skipped a discovered node.", {
          source: source.id,
          node: key,
          reason: textOf(error),
        });
        return undefined;
      }
    });
  });
  return {
    [Symbol.dispose]() {
      following[Symbol.dispose]();
      for (const hint of held.values()) hint[Symbol.dispose]();
      held.clear();
    },
  };
}

/** Makes `held` match the list: adds hints for new nodes, and withdraws those for missing ones. */
function update(
  nodes: readonly DiscoveredNode[],
  held: Map<string, Disposable>,
  learn: (hint: Pick<PeerHint, "id" | "addresses">, key: string) => Disposable | undefined,
): void {
  const wanted = new Set<string>();
  for (const { id, addresses } of nodes) {
    if (addresses.length === 0) continue;
    const key = `${id ?? ""} ${[...addresses].sort().join(" ")}`;
    if (wanted.has(key)) continue;
    wanted.add(key);
    if (held.has(key)) continue;
    const hint = learn({ id, addresses }, key);
    // A rejected hint is not retried until the source changes or re-adds the node.
    held.set(key, hint ?? { [Symbol.dispose]: () => {} });
  }
  for (const [key, hint] of held) {
    if (wanted.has(key)) continue;
    held.delete(key);
    hint[Symbol.dispose]();
  }
}

/** Registers this node with discovery sources, and again when its addresses change. */
export class Announcer {
  readonly #host: Host;
  readonly #self: () => DiscoveredNode;
  readonly #announcements = new Set<Announcement>();

  /** @param self Returns this node's current entry. A node without addresses is not registered. */
  constructor(host: Host, self: () => DiscoveredNode) {
    this.#host = host;
    this.#self = self;
  }

  /** Registers this node with a source until the result is disposed. */
  add(source: Discovery): AsyncDisposable {
    const announcement = new Announcement(this.#host, source);
    this.#announcements.add(announcement);
    announcement.say(this.#self());
    return {
      [Symbol.asyncDispose]: async () => {
        this.#announcements.delete(announcement);
        await announcement.end();
      },
    };
  }

  /** Updates the registrations if the addresses have changed. */
  changed(): void {
    for (const announcement of this.#announcements) announcement.say(this.#self());
  }
}

/** The registration with one source. Updates run one at a time. */
class Announcement {
  #done: Promise<void> = Promise.resolve();
  readonly #ended = new AbortController();
  readonly #host: Host;
  readonly #source: Discovery;
  #lastText = "";
  #registration: AsyncDisposable | undefined;

  constructor(host: Host, source: Discovery) {
    this.#host = host;
    this.#source = source;
  }

  say(self: DiscoveredNode | undefined): void {
    const known = self !== undefined && self.addresses.length > 0 ? self : undefined;
    const text = known === undefined ? "" : known.addresses.join(" ");
    if (text === this.#lastText) return;
    this.#lastText = text;
    this.#done = this.#done.then(() => this.#update(known));
  }

  /** Deregisters, without waiting for a pending attempt to register. */
  end(): Promise<void> {
    this.#ended.abort();
    this.say(undefined);
    return this.#done;
  }

  async #update(self: DiscoveredNode | undefined): Promise<void> {
    const { signal } = this.#ended;
    const before = this.#registration;
    this.#registration = undefined;
    try {
      try {
        // Register the new entry first, so that this node never seems to disappear.
        if (self !== undefined && !signal.aborted) {
          this.#registration = await this.#source.register(self, signal);
        }
      } finally {
        await before?.[Symbol.asyncDispose]();
      }
    } catch (error) {
      this.#host.log.warn("Failed to register this node with a discovery source.", {
        source: this.#source.id,
        reason: textOf(error),
      });
    }
  }
}
