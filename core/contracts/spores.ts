/**
 * Spores (signed replicated records about the cluster) and the plugins that exchange them.
 *
 * Each node has one spore table. An exchange synchronises one tier of it with other nodes, a file
 * or the coordination store. Only the table validates spores and resolves conflicts between them
 * (`@mycnet/protocols/spore`).
 */
import type {
  HeldSpore,
  Spore,
  SporeOutcome,
  SporeRefusal,
  SporeTable,
  SporeTier,
  SporeTime,
} from "@mycnet/protocols/spore";
import { type Topic, topic } from "../kernel/host.ts";
import { type Capability, capability } from "../kernel/plugin.ts";
import type { PeerLink } from "./peers.ts";

/** The contents of a spore (signed replicated record) before signing. */
export interface SporeDraft {
  /** The kind of spore: `services`, `servicepart`, `node`, `network` or `store`. */
  readonly kind: string;
  /** The spore's key within its kind. */
  readonly subject: string;
  /** The payload, at most 64 KiB. */
  readonly body: Uint8Array;
  /** Expires the spore some time after the last link to this node is lost. Default false. */
  readonly bound?: boolean;
  /** The expiry, in ms since the epoch. Default: never. */
  readonly expiresAt?: number;
}

/** This node's spores (signed replicated records). */
export interface Spores {
  /** The table of spores that this node holds. */
  readonly table: SporeTable;
  /** The current time, in the form that the table takes. */
  readonly now: SporeTime;
  /** This node's certified trust, 0 to 100. */
  readonly trust: number;
  /** Resolves when the persisted spores have been loaded into the table. */
  readonly loaded: Promise<void>;
  /**
   * Resolves after this node's first exchange with its peers, after a few seconds without a peer,
   * or after a minute. Returns undefined from then on.
   */
  catchingUp(): Promise<void> | undefined;
  /** Aborts when the table is closed. */
  readonly closed: AbortSignal;
  /**
   * Signs a spore that supersedes the tier's current one, without storing it. @throws `too_large`.
   */
  sign(tier: SporeTier, draft: SporeDraft): Spore;
  /**
   * Signs, stores and propagates a latent spore.
   * @throws `invalid_argument`, `too_large`, `overloaded`, `permission_denied`.
   */
  publish(draft: SporeDraft): HeldSpore;
  /** Atomically publishes spores with different subjects. If it throws, none is published. */
  publishAll(drafts: readonly SporeDraft[]): HeldSpore[];
  /**
   * Merges signed spores, a few per event loop turn. Never rejects.
   * @param from a human-readable name of their source.
   * @param ages how long ago nodes were known to be running, in ms, by their ids. Bound spores are
   * accepted and kept only for a node that has a recent age, is linked or is a live member.
   */
  merge(
    tier: SporeTier,
    signed: readonly unknown[],
    from: string,
    ages?: ReadonlyMap<string, number>,
  ): Promise<SporeOutcome>;
}

/** The capability token of {@linkcode Spores}. Every node has a provider. */
export const spores: Capability<Spores> = capability("spores");

/** The result of one exchange session. */
export interface SporeExchangeResult extends SporeOutcome {
  /** The tier that was exchanged. */
  readonly tier: SporeTier;
  /** The other side: a node id, a file or `coordination`. */
  readonly partner: string;
}

/** Synchronises one tier of spores in the background while the plugin runs. */
export interface SporeExchange {
  /** The instance id of the plugin. */
  readonly id: string;
  /** The tier that it synchronises. */
  readonly tier: SporeTier;
  /**
   * If set, the node runs sessions in the background with this pause between them, in ms. It
   * reports a failed one in its health, and retries with backoff.
   */
  readonly sessionIntervalMs?: number;
  /**
   * Runs one session now: sends this node's spores and merges those of the other side. Invalid
   * spores are reported in the result and do not affect the rest.
   * @throws if the other side cannot be reached in time, or the signal's reason.
   */
  exchange(signal: AbortSignal): Promise<SporeExchangeResult>;
}

/** The capability token of {@linkcode SporeExchange}. A node may have several providers. */
export const sporeExchange: Capability<SporeExchange> = capability("spores.exchange");

/** The built-in spore exchange over links. The service directory uses its extras if it runs. */
export interface LatentExchange extends SporeExchange {
  /** Asks the other end of a link for one spore, by `kind/subject`. */
  ask(link: PeerLink, key: string): void;
  /**
   * Resolves when all linked peers have received everything published so far and their earlier
   * spores have arrived here, or after `limitMs`.
   */
  heard(limitMs: number): Promise<void>;
  /**
   * Like `heard`, and also compares all spores with the linked full nodes. In a large cluster those
   * delay their announcements, so only this brings everything that they know.
   */
  synchronize(limitMs: number): Promise<void>;
}

/** The capability token of {@linkcode LatentExchange}. It has no provider if `latent` is off. */
export const latentExchange: Capability<LatentExchange> = capability("spores.latent");

/** Emitted when a spore is added to, replaced in or dropped from the table. */
export const sporeChanged: Topic<{ readonly held: HeldSpore; readonly gone: boolean }> = topic(
  "spores.changed",
);
/** Emitted when a spore is rejected. */
export const sporeRefused: Topic<SporeRefusal & { readonly from: string }> = topic(
  "spores.refused",
);
/** Emitted when a session with a node delivers store values that this node had missed. */
export const sporesCaughtUp: Topic<{ readonly from: string; readonly keys: readonly string[] }> =
  topic("spores.caught_up");
/** Emitted when a divergent history of this cluster has an equal or higher recovery epoch. */
export const historyContested: Topic<{ readonly reason: string }> = topic(
  "spores.history_contested",
);
