/**
 * Decides which hosts a node watches closely, so that idle traffic hardly grows with the cluster.
 *
 * As in Rapid (Suresh and others, 2018), each host has a few observers: its neighbours on a ring. One
 * that finds it silent alerts the others, which then watch it too and judge for themselves. Hosts
 * that exchange entries also watch each other, since only the link between them may have failed.
 */
import { hashText } from "@mycnet/protocols/balancing";

/** The neighbours on each side. Up to nine hosts therefore all watch each other. */
const reach = 4;
/** A host that is not watched gets a ping once in so many ticks. */
export const rareTicks = 10;

/** The hosts that get a ping at each tick. */
export class PingSchedule {
  readonly #self: string;
  /** The last tick of each watch that has another reason than the ring. */
  readonly #watchedUntil = new Map<string, number>();
  #hosts: readonly string[] = [];
  #distant: ReadonlySet<string> = new Set();
  #ticks = 0;

  constructor(self: string) {
    this.#self = self;
  }

  /** The hosts that may rely on this node's alerts. */
  get audience(): readonly string[] {
    return this.#distant.size === 0 ? [] : this.#hosts;
  }

  /** Starts a tick. @param hosts the running hosts that take part. All others are always watched. */
  tick(hosts: readonly string[]): void {
    this.#ticks++;
    for (const [node, last] of this.#watchedUntil) {
      if (last < this.#ticks) this.#watchedUntil.delete(node);
    }
    const isSame = hosts.length === this.#hosts.length &&
      hosts.every((it, at) => it === this.#hosts[at]);
    if (isSame) return;
    this.#hosts = hosts;
    // By hash, because hosts with similar names tend to fail together.
    const ring = [this.#self, ...hosts].sort((a, b) => hashText(a) - hashText(b));
    const own = ring.indexOf(this.#self);
    const others = [...ring.slice(own + 1), ...ring.slice(0, own)];
    this.#distant = new Set(others.slice(reach, -reach));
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
