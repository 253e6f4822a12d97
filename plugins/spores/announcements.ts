/**
 * Decides when new spores are announced in a large cluster. In a small one that is at once.
 *
 * Seeds are linked to most nodes, so announcing each spore by itself would cost them a message per
 * spore and node. They batch instead, for up to 2 ms per link, and so send at most about 1,000 such
 * messages a second however fast spores change. The delay is random, so that a node with several
 * seeds has usually fetched a spore from one before the next announces it. A node that is short of
 * CPU waits longer, and so sends fewer, larger batches.
 *
 * Workers and clients wait longer still before they announce a spore to a sclerotia. Its own
 * announcement usually arrives first, which cancels theirs.
 */
import type { NodeType } from "@mycnet/protocols/identity";
import type { Host, Timer } from "../../core/mod.ts";
import { smallClusterNodes } from "../shared/node/cluster_size.ts";

const delayPerLinkMs = 2;
const hubDelayPerNodeMs = 6;
/** The delay grows by this many times the event loop lag. */
const delayPerLag = 40;
const maxDelayMs = 6000;
/** A longer pause counts as this long, so that one pause does not delay many batches. */
const maxLagMs = maxDelayMs / delayPerLag;

interface TypedLink {
  readonly peer: { readonly type: NodeType };
}

interface AnnouncementDependencies<Link> {
  readonly host: Pick<Host, "now" | "after" | "random">;
  /** This node's type. */
  readonly type: NodeType;
  /** The approximate size of the cluster. */
  nodes(): number;
  /** Sends everything that is queued for a link. */
  wake(link: Link): void;
}

/** Links that are woken together. */
interface Batch<Link> {
  readonly links: Set<Link>;
  timer?: Timer;
}

/** Collects the links that have announcements queued, and wakes them in batches. */
export class Announcements<Link extends TypedLink> implements Disposable {
  readonly #dependencies: AnnouncementDependencies<Link>;
  readonly #toHubs: Batch<Link> = { links: new Set() };
  readonly #toOthers: Batch<Link> = { links: new Set() };
  /** The moving average of how late the timers fire, in ms. */
  #lagMs = 0;

  constructor(dependencies: AnnouncementDependencies<Link>) {
    this.#dependencies = dependencies;
  }

  /** True if the peer probably gets every spore from its origin, and need not be sent it. */
  isHub({ peer }: Link): boolean {
    const { type, nodes } = this.#dependencies;
    return peer.type === "sclerotia" && type !== "sclerotia" && nodes() > smallClusterNodes;
  }

  /** Notes that a link has an announcement queued. */
  add(link: Link): void {
    const batch = this.isHub(link) ? this.#toHubs : this.#toOthers;
    // The size of the batch is known once the current spore has been queued for all links.
    if (batch.links.size === 0) queueMicrotask(() => this.#schedule(batch));
    batch.links.add(link);
  }

  [Symbol.dispose](): void {
    for (const { links, timer } of [this.#toHubs, this.#toOthers]) {
      timer?.[Symbol.dispose]();
      links.clear();
    }
  }

  #schedule(batch: Batch<Link>): void {
    const { host, nodes } = this.#dependencies;
    const { size } = batch.links;
    const isToHubs = batch === this.#toHubs;
    if (size <= (isToHubs ? 0 : smallClusterNodes)) return this.#flush(batch);
    const mostMs = isToHubs ? hubDelayPerNodeMs * nodes() : delayPerLinkMs * size;
    const boundMs = Math.min(mostMs + delayPerLag * this.#lagMs, maxDelayMs);
    const delayMs = boundMs * (1 + host.random()) / 2;
    const dueMs = host.now() + delayMs;
    batch.timer = host.after(delayMs, () => {
      this.#lagMs += (Math.min(host.now() - dueMs, maxLagMs) - this.#lagMs) / 4;
      this.#flush(batch);
    });
  }

  #flush({ links }: Batch<Link>): void {
    const due = [...links];
    links.clear();
    for (const link of due) this.#dependencies.wake(link);
  }
}
