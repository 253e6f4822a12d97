/**
 * Knows which voters answer Raft. A link does not show that: the node may run without the plugin, or
 * its member may have stopped. Only the leader hears every member, so the others ask it.
 */
import type { PlacedMember } from "@mycnet/protocols/coordination";
import type { HealthReport, Host } from "../../../../core/mod.ts";
import type { GroupClient } from "./client.ts";
import type { Member } from "./member.ts";
import type { Placement } from "./placement.ts";

/** How long a voter may be silent before health names it, in ms. */
const absentMs = 5000;
/** The least time between two questions to the leader, in ms. */
const minAskIntervalMs = 200;

/** The dependencies of {@linkcode VoterPresence}. */
interface VoterPresenceSetup {
  readonly host: Host;
  readonly client: GroupClient;
  readonly placement: Placement;
  readonly signal: AbortSignal;
  /** This node's running member. */
  member(): Member | undefined;
  /** Whether a node answers on a link. */
  hears(node: string): boolean;
}

/** The leader's view of the members, on any member. */
export class VoterPresence {
  readonly #setup: VoterPresenceSetup;
  /** The ids of the other members that the leader last reported as silent or behind. */
  #lagging: readonly number[] = [];
  #askedMs = -Infinity;
  #isAsking = false;

  constructor(setup: VoterPresenceSetup) {
    this.#setup = setup;
  }

  /** The members. A follower knows which ones are behind as of its last {@linkcode refresh}. */
  members(): readonly PlacedMember[] {
    const member = this.#setup.member();
    if (member === undefined) return [];
    const placed = this.#setup.placement.placed(member);
    if (!needsToAsk(member) || this.#lagging.length === 0) return placed;
    // A restart may be waiting for a member that has just come back.
    const isBack = (it: PlacedMember) =>
      this.#lagging.includes(it.id) && this.#setup.hears(it.node);
    if (placed.some(isBack)) void this.refresh();
    return placed.map((it) => this.#lagging.includes(it.id) ? { ...it, isCaughtUp: false } : it);
  }

  /** Asks the leader which members are behind. If it does not answer, its last answer stands. */
  async refresh(): Promise<void> {
    const { host, client, signal, hears } = this.#setup;
    const member = this.#setup.member();
    if (member === undefined || !needsToAsk(member)) {
      this.#lagging = [];
      return;
    }
    const { leader } = member;
    if (leader === undefined || !hears(leader)) return;
    if (this.#isAsking || host.now() - this.#askedMs < minAskIntervalMs) return;
    this.#askedMs = host.now();
    this.#isAsking = true;
    const status = await client.statusOf(leader, signal).catch(() => undefined);
    this.#isAsking = false;
    if (status?.leader !== leader) return;
    this.#lagging = status.members
      .filter((it) => !it.isCaughtUp && it.node !== leader && it.id !== member.id)
      .map((it) => it.id);
  }

  /** On the leader, names the voters that do not answer. */
  health(): HealthReport {
    const { placement, hears } = this.#setup;
    const member = this.#setup.member();
    if (member?.raft.role !== "leader") return { status: "healthy" };
    const absent = placement.placed(member)
      .filter((it) => it.votes && !it.isGone && it.silentMs >= absentMs);
    if (absent.length === 0) return { status: "healthy" };
    const names = absent.map((it) => `"${it.node}"`).join(", ");
    const reason = absent.some((it) => hears(it.node))
      ? `Raft voters do not answer (${names}), so stopping another may lose the quorum; check ` +
        "their health, and that they run the `raft` plugin"
      : `Raft voters are unreachable (${names}), so stopping another may lose the quorum; ` +
        "start them, or run `mycnet remove` for those that are gone for good";
    return { status: "degraded", reason, allowsDeploy: true };
  }
}

/** A group is idle only while every member answers and has the whole log. */
function needsToAsk({ raft }: Member): boolean {
  return raft.role !== "leader" && !raft.isIdle;
}
