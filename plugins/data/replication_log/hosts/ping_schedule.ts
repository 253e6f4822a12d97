/**
 * Decides which hosts a node watches closely, so that idle traffic hardly grows with the cluster.
 *
 * As in Rapid (Suresh and others, 2018), each host has a few observers: its neighbours on a ring of
 * each log's hosts. Logs with the same hosts have the same ring. An observer that finds a host silent
 * alerts the others, which then watch it too and judge for themselves. Hosts that exchange entries
 * also watch each other, since only the link between them may have failed.
 */
import { hashText } from "@mycnet/protocols/balancing";

/** The neighbours on each side. Up to nine hosts therefore all watch each other. */
const reach = 4;
/** A host that is not watched gets a ping at this interval, in ticks. */
export const rareTicks = 10;

/** A running host that understands alerts. */
export interface RingMember {
  readonly node: string;
  /** Its working logs. The map is replaced when they change. */
  readonly logs: ReadonlyMap<string, unknown>;
}

/** The hosts that get a ping at each tick. */
export class PingSchedule {
  readonly #self: string;
  /** For the distant hosts that are watched temporarily, the last tick of each watch. */
  readonly #watchedUntil = new Map<string, number>();
  #hosts: readonly RingMember[] = [];
  /** The hosts that are not this node's neighbours on any ring. */
  #distant: ReadonlySet<string> = new Set();
  #ticks = 0;

  constructor(self: string) {
    this.#self = self;
  }

  /** The hosts that may rely on this node's alerts. */
  get audience(): readonly string[] {
    return this.#hosts.length <= 2 * reach ? [] : this.#hosts.map((it) => it.node);
  }

  /**
   * Starts a tick. @param hosts the running hosts, which form the rings. Others are always watched.
   */
  tick(hosts: readonly RingMember[]): void {
    this.#ticks++;
    for (const [node, last] of this.#watchedUntil) {
      if (last < this.#ticks) this.#watchedUntil.delete(node);
    }
    const isSame = hosts.length === this.#hosts.length &&
      hosts.every((it, at) => it.logs === this.#hosts[at].logs);
    if (isSame) return;
    this.#hosts = hosts;
    this.#distant = distantHosts(this.#self, hosts);
  }

  /** Watches a host for a while. */
  watch(node: string): void {
    if (this.#distant.has(node)) this.#watchedUntil.set(node, this.#ticks + rareTicks);
  }

  isNeighbour(node: string): boolean {
    return !this.#distant.has(node);
  }

  isWatched(node: string): boolean {
    return this.isNeighbour(node) || this.#watchedUntil.has(node);
  }

  /** True if a host gets a ping at this tick. */
  isDue(node: string): boolean {
    return this.isWatched(node) || this.#ticks % rareTicks === 0;
  }
}

function distantHosts(self: string, hosts: readonly RingMember[]): Set<string> {
  // By hash, because hosts with similar names tend to fail together.
  const distanceTo = ({ node }: RingMember): number => (hashText(node) - hashText(self)) >>> 0;
  const sorted = hosts.toSorted((a, b) => distanceTo(a) - distanceTo(b));
  const distant = new Set(hosts.filter((it) => it.logs.size > 0).map((it) => it.node));
  for (const log of new Set(hosts.flatMap((it) => [...it.logs.keys()]))) {
    const ring = sorted.filter((it) => it.logs.has(log));
    for (const { node } of [...ring.slice(0, reach), ...ring.slice(-reach)]) distant.delete(node);
  }
  return distant;
}
