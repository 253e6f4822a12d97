/** Keeps a departed workload's records and membership entries from outliving it. */
import {
  type Host,
  memberEvent,
  type Membership,
  type MemberStates,
  type NodeState,
  peerUp,
} from "../../../../core/mod.ts";

/** The most ids that are remembered. */
export const maxForgotten = 10_000;

/**
 * Reports the workloads that gossip has forgotten as `left`. Their service records expire a
 * little later, and until then they would look like servers.
 */
export class ForgottenNodes implements MemberStates, Disposable {
  readonly #ids = new Set<string>();
  readonly #listeners = new DisposableStack();

  /** @param isWorkload Recognises a workload by its gossip tags. */
  constructor(host: Host, isWorkload: (tags: Readonly<Record<string, string>>) => boolean) {
    this.#listeners.use(host.on(peerUp, ({ id }) => void this.#ids.delete(id)));
    this.#listeners.use(host.on(memberEvent, ({ type, member: { id, tags } }) => {
      this.#ids.delete(id);
      if (type !== "reaped" || !isWorkload(tags)) return;
      this.#ids.add(id);
      if (this.#ids.size > maxForgotten) this.#ids.delete(this.#ids.values().next().value!);
    }));
  }

  stateOf(id: string): NodeState | undefined {
    return this.#ids.has(id) ? "left" : undefined;
  }

  phi(): undefined {}

  doubt(): void {}

  [Symbol.dispose](): void {
    this.#listeners.dispose();
  }
}

/** How long a worker lists another worker that has left. */
export const leftForMs = 300_000;
/** How long a worker lists another worker that has failed. */
export const failedForMs = 3_600_000;

/**
 * Forgets the workers that left or failed long ago. Gossip may lose a sclerotium's announcement
 * that a worker is gone, and other workers, which do not ask the platform, would then list it for a
 * day.
 */
export async function forgetLongLeft(
  membership: Pick<Membership, "members" | "member" | "forceLeave">,
  isWorkload: (tags: Readonly<Record<string, string>>) => boolean,
  wallMs: number,
): Promise<void> {
  for (const { id, since, node, tags } of membership.members()) {
    if (node?.type === "sclerotia" || !isWorkload(tags)) continue;
    const state = membership.member(id)?.state;
    const limitMs = state === "left" ? leftForMs : state === "dead" ? failedForMs : Infinity;
    if (wallMs - since >= limitMs) await membership.forceLeave(id, true);
  }
}
