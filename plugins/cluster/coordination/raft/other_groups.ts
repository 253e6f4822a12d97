/** Detects a second Raft group in the cluster, as there is after a recovery or a second bootstrap. */
import { formerSession } from "@mycnet/protocols/coordination";
import type { Host, Peers, ServiceRecord, Services } from "../../../../core/mod.ts";
import type { GroupClient } from "./client.ts";
import type { Member } from "./member.ts";
import { coordinationService } from "./service.ts";

/** How long a recovery waits for the members of the former group to step down, in ms. */
const stepDownMs = 30_000;

/** The dependencies of {@linkcode OtherGroups}. */
interface OtherGroupsSetup {
  readonly host: Host;
  readonly peers: Peers;
  readonly services: Services;
  readonly client: GroupClient;
  /** Aborts when the node stops. */
  readonly signal: AbortSignal;
  /** This node's running member. */
  member(): Member | undefined;
  /** Discards this node's Raft state, so that it can join another group. */
  abandon(): Promise<void>;
}

/** Compares this node's Raft group with those that other full nodes serve. */
export class OtherGroups {
  /**
   * A node of an independent group with the same number of recoveries, so that neither group
   * yields.
   */
  rival: string | undefined;
  readonly #setup: OtherGroupsSetup;

  constructor(setup: OtherGroupsSetup) {
    this.#setup = setup;
  }

  /**
   * After a recovery, waits until the linked members of the former group have stepped down. Until
   * then that group may acknowledge writes, which are lost.
   * @returns the nodes that have not done so in time.
   */
  async formerMembers(): Promise<string[]> {
    const { client, host, peers, signal, member } = this.#setup;
    const untilMs = host.now() + stepDownMs;
    while (true) {
      const own = member()?.state.origin.recoveries ?? 0;
      const linked = this.servers.map(({ node }) => node).filter((it) => peers.link(it)?.usable);
      const former = await Promise.all(linked.map(async (node) => {
        const status = await client.statusOf(node, signal).catch(() => undefined);
        return status === undefined || status.group !== "" && status.recoveries < own ? [node] : [];
      }));
      if (former.flat().length === 0 || host.now() > untilMs) return former.flat();
      await host.sleep(200, signal);
    }
  }

  /** The other full nodes that serve a group, this one or another. */
  get servers(): readonly ServiceRecord[] {
    const { services, peers } = this.#setup;
    // Only full nodes count: another node could advertise the service to make this one discard its
    // state.
    return services.records().filter(({ node, services }) =>
      services.some((it) => it.name === coordinationService.name) &&
      peers.get(node)?.type === "sclerotia"
    );
  }

  /**
   * Withholds locks while a member of the pre-recovery group responds, since it may still renew
   * leases.
   */
  async outlast(member: Member): Promise<void> {
    if (!member.state.hasFormerHolders) return;
    await Promise.allSettled(this.servers.map(async ({ node }) => {
      const { group, recoveries } = await this.#setup.client.statusOf(node, this.#setup.signal);
      if (group === "" || recoveries >= member.state.origin.recoveries) return;
      await member.renew(formerSession.id, formerSession.owner);
    }));
  }

  /** Compares this group with that of another node: after a recovery there may be two. */
  async compare(member: Member): Promise<void> {
    const { client, host, peers } = this.#setup;
    // In an idle group, every member is known to follow the same leader.
    const agreeing = member.raft.isIdle ? member.raft.membership.members : [];
    const others = this.servers.filter(({ node }) =>
      node === this.rival || !agreeing.some((it) => it.node === node)
    );
    // A rival is asked until it agrees or is gone, so that health does not flap.
    const other = others.find(({ node }) => node === this.rival && peers.link(node)) ??
      others[Math.floor(host.random() * others.length)];
    if (other === undefined) return;
    const { group, recoveries } = await client.statusOf(other.node, this.#setup.signal);
    const own = member.state.origin;
    if (group === own.group || group === "" || own.group === "") {
      return void (this.rival = undefined);
    }
    // A node outside its own group does not serve it, so no other group would yield to it.
    const isOutside = !member.raft.membership.members.some(({ id }) => id === member.id);
    if (recoveries > own.recoveries || isOutside) {
      host.log.warn("Abandoning this node's Raft group for a recovered one", {
        node: other.node,
      });
      await this.#setup.abandon();
    } else if (recoveries < own.recoveries) this.rival = undefined; // The other group yields.
    else {
      if (this.rival === undefined) {
        host.log.error("The cluster has two Raft groups, which accept writes independently.", {
          node: other.node,
          remedy: "Run `mycnet coordination recover` on a node of the group that you want to keep.",
        });
      }
      this.rival = other.node;
    }
  }
}
