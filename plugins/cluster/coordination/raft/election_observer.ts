/** Reports the Raft elections that this node wins, for metrics and failover records. */
import { type Host, tookOver, type Topic, topic } from "../../../../core/mod.ts";

/** Emitted when this node becomes the Raft leader. */
export const electionWon: Topic<undefined> = topic("raft.election_won");

/** Follows one member's role. */
export class ElectionObserver {
  readonly #host: Host;
  #isLeader = false;
  /** The last leader that this member followed since it was the leader itself. */
  #followed: string | undefined;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Takes the member's present role, and the node id of the leader that it knows. */
  observe(isLeader: boolean, leader: string | undefined): void {
    const hasWon = isLeader && !this.#isLeader;
    const from = this.#followed;
    this.#isLeader = isLeader;
    this.#followed = isLeader ? undefined : leader ?? from;
    if (!hasWon) return;
    this.#host.emit(electionWon, undefined);
    if (from === undefined) return;
    this.#host.emit(tookOver, { from, kind: "leaderships", name: "mycnet.raft", tentative: true });
  }
}
