/** The workloads that a sclerotium knows, from gossip and from the certificates that it issued. */
import type { Host, Member, Membership, Peers } from "../../../../core/mod.ts";
import type { EnrolmentRecord } from "./slots.ts";

export interface RosterDependencies {
  readonly host: Host;
  /** This node's id. */
  readonly self: string;
  readonly peers: Pick<Peers, "link">;
  readonly memberships: Iterable<Pick<Membership, "members" | "member" | "forceLeave">>;
  readonly records: Iterable<EnrolmentRecord>;
  /** Whether a member with these gossip tags is a workload of this installation. */
  isWorkload(tags: Readonly<Record<string, string>>): boolean;
}

/** Lists workloads, and forgets those that the platform says are gone. */
export class Roster {
  readonly #dependencies: RosterDependencies;

  constructor(dependencies: RosterDependencies) {
    this.#dependencies = dependencies;
  }

  /** The ids of all known workloads. */
  ids(): readonly string[] {
    const { memberships, records, isWorkload } = this.#dependencies;
    const members = [...memberships].flatMap((it) => it.members());
    const gossiping = members.filter((it) => isWorkload(it.tags)).map((it) => it.id);
    return [...new Set([...gossiping, ...[...records].flatMap((it) => it.enrolled())])];
  }

  /** The ids of the workloads that are down, excluding members that are sclerotia. */
  downWorkers(): readonly string[] {
    return this.ids().filter((id) =>
      this.isDown(id) && this.#member(id)?.node?.type !== "sclerotia"
    );
  }

  /** Whether a node has no link to this one, and has failed, left or never been a member. */
  isDown(id: string): boolean {
    const { self, peers } = this.#dependencies;
    const state = this.#member(id)?.state ?? "dead";
    return id !== self && (state === "dead" || state === "left") && peers.link(id) === undefined;
  }

  /** Takes a node that is down out of every node's member list, and out of this node's record. */
  async forget(id: string): Promise<void> {
    const { host, memberships, records } = this.#dependencies;
    if (!this.isDown(id)) return;
    for (const record of records) record.forget(id);
    for (const membership of memberships) {
      if (membership.member(id) === undefined) continue;
      await membership.forceLeave(id, true);
      host.log.info("Forgot a node that is gone for good", { node: id });
    }
  }

  #member(id: string): Member | undefined {
    return [...this.#dependencies.memberships][0]?.member(id);
  }
}
