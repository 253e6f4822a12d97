/**
 * Notices that a member cannot store or commit entries. Leases are renewed without a write, so a
 * group whose disks are full keeps its leader and its leases while every write times out.
 */
import type { HealthReport, Host } from "../../../../core/mod.ts";
import type { Member } from "./member.ts";

/** How long a stall must last to be reported. An election or a busy disk takes less, in ms. */
const reportAfterMs = 10_000;

/** Compares a member's progress between health checks, which a node makes every few seconds. */
export class StallMonitor {
  readonly #host: Pick<Host, "now">;
  #stall: { readonly commitIndex: number; readonly sinceMs: number } | undefined;

  constructor(host: Pick<Host, "now">) {
    this.#host = host;
  }

  /** Only the leader's stall is an outage: the group can do without one follower. */
  health(member: Member | undefined): HealthReport {
    if (member === undefined || this.#stalledMs(member) < reportAfterMs) {
      return { status: "healthy" };
    }
    const reason = member.isStuck
      ? "this node's Raft journal cannot be written; check whether its disk is full or hangs"
      : "no majority of the Raft voters stores new entries; check whether their disks are full";
    const isLeader = member.raft.role === "leader";
    return { status: "degraded", reason, ...isLeader && { refusesWrites: true } };
  }

  #stalledMs({ isStuck, raft: { role, last, commitIndex } }: Member): number {
    const nowMs = this.#host.now();
    const hasCommitted = this.#stall?.commitIndex !== commitIndex;
    const awaitsCommit = role === "leader" && last.index > commitIndex;
    if (!isStuck && (hasCommitted || !awaitsCommit)) this.#stall = undefined;
    if (isStuck || awaitsCommit) this.#stall ??= { commitIndex, sinceMs: nowMs };
    return nowMs - (this.#stall?.sinceMs ?? nowMs);
  }
}
