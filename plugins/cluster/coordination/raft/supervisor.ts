/**
 * Supervises a full node's Raft member: starts it from disk, joins it to the group and, on the
 * leader, manages the group's membership.
 *
 * One node of a cluster is configured to bootstrap the group. It does so once, and only if it finds
 * no existing group. The other nodes ask to join, and the leader admits as many as it needs
 * (protocols/coordination/placement.ts). After a disk failure the member is restarted from its
 * files. A member with damaged files is replaced (repair.ts). One that a leader has contradicted keeps
 * its files and serves nothing, until an operator's recovery starts a new group.
 */
import {
  type CoordinationSnapshot,
  decodeCommands,
  encodeSnapshot,
  hasRoom,
  nextMembers,
} from "@mycnet/protocols/coordination";
import {
  decodeRaftMessage,
  encodeRaftMessage,
  isIdleMessage,
  type RaftMessage,
  type RaftStored,
} from "@mycnet/protocols/raft";
import {
  backOff,
  drained,
  errorFields,
  type HealthReport,
  type Messenger,
  MycnetError,
  orAborted,
  peerDown,
  type Policy,
  type Store,
  textOf,
  withTimeout,
} from "../../../../core/mod.ts";
import { claimBootstrap } from "./bootstrap_claim.ts";
import type { GroupClient } from "./client.ts";
import { DialBackoff } from "./dial_backoff.ts";
import { RaftDisk } from "./disk.ts";
import type { MembershipView, RaftParticipant } from "./formation.ts";
import { checkBackupFormat, firstRecords } from "./format.ts";
import { Forwarding } from "./forwarding.ts";
import type { ExpiryClock } from "../expired_keys.ts";
import { coordinationHandlers } from "./handlers.ts";
import { Handover, rolesOf } from "./handover.ts";
import { loadState, Member } from "./member.ts";
import { bootstrappedState, recoveredState } from "./new_history.ts";
import { OtherGroups } from "./other_groups.ts";
import { Placement, type PlacementSetup } from "./placement.ts";
import { isDamage, noQuorumRemedy, Repair } from "./repair.ts";
import { coordinationService } from "./service.ts";
import { StepDown } from "./step_down.ts";
import { VoterPresence } from "./voter_presence.ts";

/** The name of the messages between Raft members. */
const messageName = "consensus.message/coordination";
/** Carries idle heartbeats. */
const idleMessageName = "consensus.message/coordination/idle";
/** The interval of the membership check, in ms. A non-member checks four times as often. */
const checkIntervalMs = 2000;
/** How long the bootstrapping node looks for an existing group, in ms. */
const groupLookupMs = 1000;
/** How long a node looks for its group before health says that there is none, in ms. */
const searchMs = 5000;
/** A leader also declines a new node while the group changes, so it counts as joining this often. */
const maxAwaitedOffers = 3;
/** How long a stopping leader waits for its successor, in ms. */
const leaderTransferMs = 1000;
/** How long a backup waits for this member to catch up, in ms. */
const catchUpMs = 10_000;
/** The backoff between restarts of a failed member. */
const restarts = { initial: 1000, cap: 60_000, least: 0.5 };

/** What to do about two histories, as a sentence. */
const contradictionRemedy =
  "Run `mycnet coordination recover` on the full node whose history you " +
  "want to keep. The writes of the other history are then lost.";

/** The dependencies of {@linkcode RaftSupervisor}. */
export interface RaftSupervisorDependencies extends PlacementSetup {
  readonly policy: Policy;
  readonly clock: ExpiryClock;
  readonly messenger: Messenger;
  readonly store: Store;
  readonly client: GroupClient;
  /** Whether a node answers on a link. */
  hears(node: string): boolean;
  /** This node is configured to bootstrap the group. */
  readonly bootstraps: boolean;
  /** Resolves once this node has the records of the nodes that it can reach. */
  untilFirstContact(): Promise<void>;
  /** This node was a member of a group before it started. */
  readonly isRestart: boolean;
  /** Called once this node is a member, so that it never bootstraps again. */
  onJoined(): Promise<void>;
}

/** Changes what is on disk before a member starts. */
type DiskChange = (disk: RaftDisk, stored: RaftStored) => Promise<RaftStored>;

/** Runs a full node's Raft member, joins it to the group, and manages membership while it leads. */
export class RaftSupervisor implements RaftParticipant, AsyncDisposable {
  /** Which members answer Raft. */
  readonly presence: VoterPresence;
  readonly #setup: RaftSupervisorDependencies;
  readonly #closing = new AbortController();
  readonly #owned = new DisposableStack();
  readonly #work: Promise<unknown>;
  #member: Member | undefined;
  #serving: AsyncDisposable | undefined;
  #problem: string | undefined;
  #handsOver = true;
  /** Since when this node has been outside a group and has seen none, in monotonic ms. */
  #searchingSinceMs: number | undefined;
  /** Resolves when a member is running or the node stops. */
  #ready = Promise.withResolvers<void>();
  /** A pending change to the disk, applied before the next member starts. */
  #pendingChange: { readonly change: DiskChange } & PromiseWithResolvers<void> | undefined;
  /** Stops the running member, so that a new one starts. */
  #restart = (_error?: unknown): void => {};
  readonly #placement: Placement;
  readonly #otherGroups: OtherGroups;
  readonly #handover: Handover;
  readonly #stepDown: StepDown;
  readonly #repair: Repair;
  readonly #handlers: ReturnType<typeof coordinationHandlers>;
  /** This node is leaving the cluster, so it does not offer itself to the group. */
  #isLeaving = false;
  /** The leader has dropped this node. It sends nothing more, so the member may never learn that. */
  #hasLeft = false;
  #isDrained = false;
  /** True from a request to join, unless the leader has declined it. */
  #isOffered = false;
  /** The requests to join that were declined or not answered. */
  #failedOffers = 0;

  /** Starts the member immediately. */
  constructor(setup: RaftSupervisorDependencies) {
    const { host, messenger } = this.#setup = setup;
    for (const name of [messageName, idleMessageName]) {
      this.#owned.use(messenger.handle(name, (bytes, { from }) => {
        if (from.type === "sclerotia") this.#member?.receive(decodeRaftMessage(bytes), from.id);
      }));
    }
    this.#owned.use(host.on(peerDown, ({ peer }) => this.#member?.disconnected(peer.id)));
    // A drained machine may be switched off without notice, so it should not lead.
    this.#owned.use(host.on(drained, () => {
      if (this.#handsOver) this.#member?.abdicate();
    }));
    const { identity, policy, hears } = setup;
    const member = () => this.#member;
    this.#repair = new Repair(setup);
    const placement = this.#placement = new Placement(setup);
    this.#otherGroups = new OtherGroups({
      host,
      peers: setup.peers,
      services: setup.services,
      client: setup.client,
      signal: this.#closing.signal,
      member,
      abandon: () => this.#restartWith((disk) => disk.begin()),
    });
    const admit = (id: number, node: string) => placement.admit(this.#member!, id, node);
    const { clock } = setup;
    const handlers = this.#handlers = coordinationHandlers({ member, policy, clock, admit });
    const forwarding = setup.client.route.forwarding = this.#owned.use(
      new Forwarding({ host, identity, policy, messenger, handlers, member, hears }),
    );
    const common = {
      host,
      messenger,
      self: identity.self.id,
      signal: this.#closing.signal,
      member,
    };
    this.presence = new VoterPresence({ ...common, client: setup.client, placement, hears });
    this.#stepDown = this.#owned.use(new StepDown({ ...common, placement }));
    this.#handover = this.#owned.use(
      new Handover({
        ...common,
        placed: (member) => placement.placed(member),
        exclude: (member, node) => void placement.noteStopping(member, node),
        policy: () => placement.policy,
        hasOtherFullNodes: () => setup.peers.links().some(({ peer }) => peer.type === "sclerotia"),
        reachableMembers: () => forwarding.reachableMembers(),
      }),
    );
    this.#work = Promise.all([this.#run(), this.#maintainMembership()]);
  }

  /** Reports a second group, a failed or rebuilding member, or the lack of a group. */
  health(): HealthReport {
    const index = this.#member?.contradictedAt;
    if (index !== undefined) {
      const reason = `the Raft leader has lost acknowledged writes: its log contradicts this ` +
        `node's committed entry ${index}, as after a start from an old state folder. This node ` +
        `keeps its files and does not vote. ${contradictionRemedy}`;
      return { status: "degraded", reason };
    }
    if (this.#otherGroups.rival !== undefined) {
      const reason =
        `"${this.#otherGroups.rival}" belongs to a second Raft group in this cluster: run \`mycnet ` +
        `coordination recover\` on a node of the group that you want to keep`;
      return { status: "degraded", reason };
    }
    if (this.#problem !== undefined) {
      return { status: "degraded", reason: `coordination: ${this.#problem}` };
    }
    const { rebuilding, hasJoined } = this.#repair;
    if (rebuilding !== undefined && !this.#isMember) {
      const reason = `coordination: rebuilding this node's Raft member, because ${rebuilding}`;
      return { status: "degraded", reason };
    }
    const nowMs = this.#setup.host.now();
    if (this.#isMember || nowMs - (this.#searchingSinceMs ?? nowMs) < searchMs) {
      return { status: "healthy" };
    }
    if (hasJoined && this.#member?.state.origin.group === "") {
      const reason =
        `coordination: ${this.#setup.store.locate("raft-*")} is missing or empty, and ` +
        "no Raft group was found: start its other voters or, if there are none, restore a backup " +
        "with `mycnet coordination restore` and `mycnet restore`, or start empty with " +
        "`mycnet coordination bootstrap`";
      return { status: "degraded", reason };
    }
    const reason =
      "no Raft group was found, so locks, jobs and stores are unavailable: start its " +
      "voters or, if this cluster never had one, run `mycnet coordination bootstrap --yes` once. " +
      'If every full node is lost, follow "Disaster recovery" in the manual';
    return { status: "degraded", reason };
  }

  /**
   * A node is ready before its member has read its log. If another voter stops
   * then, the group has no leader until this member has given up waiting for that voter's term.
   */
  get isCatchingUp(): boolean {
    const isJoining = this.#member !== undefined && !this.#isMember && !this.#isLeaving &&
      this.#failedOffers <= maxAwaitedOffers && this.#otherGroups.servers.length > 0;
    if (isJoining) return true;
    const isLoading = this.#setup.isRestart && this.#problem === undefined;
    return this.#member?.isCatchingUp ?? isLoading;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const member = this.#member;
    if (member?.raft.role === "leader" && this.voters.length > 1 && this.#handsOver) {
      member.abdicate();
      const { host } = this.#setup;
      const untilMs = host.now() + leaderTransferMs;
      while (member.raft.role === "leader" && host.now() < untilMs) await host.sleep(20);
    }
    this.#owned.dispose();
    this.#closing.abort();
    this.#ready.resolve();
    await this.#work;
  }

  /** The node ids of the voters, as far as this node knows. */
  get voters(): readonly string[] {
    const members = this.#member?.raft.membership.members ?? [];
    return members.filter((it) => it.votes).map((it) => it.node).sort();
  }

  /** True on a leader whose group is about to get more voters. It tolerates fewer failures until then. */
  get isAddingVoters(): boolean {
    const member = this.#member;
    if (member?.raft.role !== "leader") return false;
    const { members, previous = members } = member.raft.committedMembership;
    const placed = this.#placement.placed(member);
    const wanted = nextMembers(placed, this.#placement.policy) ?? placed;
    return wanted.filter((it) => it.votes).length > previous.filter((it) => it.votes).length;
  }

  /** True while this node's member leads or follows a leader, so the group has a quorum. */
  get hasLeader(): boolean {
    return this.#member?.leader !== undefined;
  }

  /** True while this node's member leads. */
  get isLeader(): boolean {
    return this.#member?.raft.role === "leader";
  }

  /** This node's member, while it runs. */
  get member(): Member | undefined {
    return this.#member;
  }

  /** True if this node is a voter. */
  get votes(): boolean {
    return !this.#hasLeft && this.voters.includes(this.#setup.identity.self.id);
  }

  /** The non-empty tables in this member's copy of the state. */
  get tables(): readonly string[] {
    return [...this.#member?.state?.tables ?? []];
  }

  membership(): MembershipView {
    const { identity, bootstraps } = this.#setup;
    const member = this.#member;
    const own = { name: identity.self.id, id: member?.id, bootstraps };
    if (member === undefined) return { ...own, members: [], isChanging: false };
    const { role, membership: { members, previous }, committedMembership } = member.raft;
    const isChanging = previous !== undefined || committedMembership.previous !== undefined ||
      JSON.stringify(members) !== JSON.stringify(committedMembership.members);
    if (role !== "leader") return { ...own, members, isChanging };
    const placed = this.#placement.placed(member);
    const leader = {
      hasRoom: hasRoom(placed, this.#placement.policy),
      caughtUp: placed.filter((it) => it.isCaughtUp).map(({ id }) => id),
      wantsChange: nextMembers(placed, this.#placement.policy) !== undefined,
    };
    return { ...own, members, isChanging, leader };
  }

  async reconcile(): Promise<void> {
    const member = this.#member;
    if (member === undefined || this.#closing.signal.aborted) return;
    // The caller retries after a failure.
    if (!this.#isMember) return await this.#requestToJoin(member).catch(() => {});
    if (member.raft.role === "leader") this.#placement.regroup(member);
    await this.#updateService();
  }

  /**
   * Takes a node out of the group: this one, which leaves, or one that is being removed.
   * @returns the reason if the node keeps its vote.
   */
  async handOver(node: string, timeoutMs: number): Promise<string | undefined> {
    if (!this.#handsOver) return undefined;
    if (node !== this.#setup.identity.self.id) {
      const votes = this.#member !== undefined && rolesOf(this.#member, node).includes("voter");
      return votes ? await this.#handover.release(node, timeoutMs) : undefined;
    }
    if (this.#hasLeft) return undefined;
    this.#isLeaving = true;
    const { host } = this.#setup;
    const untilMs = host.now() + timeoutMs;
    // The leader may be adding this node, which learns its role only with the log.
    while (this.#isOffered && !this.#isMember && untilMs - host.now() > timeoutMs / 2) {
      await host.sleep(20, this.#closing.signal);
    }
    if (!this.#isMember) await this.#handover.releaseLost(() => this.#otherGroups.servers);
    const reason = await this.#handover.release(node, untilMs - host.now());
    this.#hasLeft = reason === undefined;
    this.#isLeaving = this.#hasLeft;
    await this.#updateService();
    return reason;
  }

  /** Gives this node's vote to a learner, if one is ready. */
  async stepDown(timeoutMs: number): Promise<void> {
    this.#isDrained = true;
    if (this.#handsOver && this.#isMember && !this.#hasLeft) await this.#stepDown.run(timeoutMs);
  }

  skipHandover(): void {
    this.#handsOver = false;
    this.#setup.client.closesSession = false;
  }

  get #isMember(): boolean {
    const member = this.#member;
    return member?.raft.membership.members.some(({ id }) => id === member.id) ?? false;
  }

  /** Runs the member, and restarts it after a failure. */
  async #run(): Promise<void> {
    const { signal } = this.#closing;
    for (let failures = 0; !signal.aborted; failures++) {
      const ended = Promise.withResolvers<unknown>();
      const end = () => ended.resolve(undefined);
      this.#restart = ended.resolve;
      signal.addEventListener("abort", end, { once: true });
      let failure: unknown;
      try {
        this.#member = await this.#start(ended.resolve);
        this.#pendingChange?.resolve();
        this.#pendingChange = undefined;
        await this.#updateService(); // It may be a member already, and soon lead.
        this.#ready.resolve();
        failure = await ended.promise;
      } catch (error) {
        failure = error;
        this.#pendingChange?.reject(error);
        this.#pendingChange = undefined;
      }
      signal.removeEventListener("abort", end);
      const member = this.#member;
      this.#member = undefined;
      // If the member failed to start, the promise is still pending and has waiters.
      if (member !== undefined) this.#ready = Promise.withResolvers();
      await this.#updateService();
      await member?.[Symbol.asyncDispose]();
      if (failure === undefined) failures = -1;
      else if (member === undefined && isDamage(failure)) {
        await this.#awaitRepair(failure, failures);
      } else await this.#awaitRetry(failure, failures);
    }
  }

  async #awaitRetry(failure: unknown, failures: number): Promise<void> {
    const { host } = this.#setup;
    this.#problem = textOf(failure);
    host.log.error("Raft member failed", errorFields(failure));
    await backOff(host, restarts, failures, this.#closing.signal);
  }

  /** Returns when the damaged files are gone, or when they are to be tried again. */
  async #awaitRepair(damage: unknown, failures: number): Promise<void> {
    const { host } = this.#setup;
    const { signal } = this.#closing;
    const problem = `${textOf(damage)}. ${noQuorumRemedy}`;
    if (problem !== this.#problem) host.log.error("Raft member failed", errorFields(damage));
    this.#problem = problem;
    try {
      if (!await this.#repair.attempt(damage, signal)) await backOff(host, restarts, 0, signal);
    } catch (error) {
      await this.#awaitRetry(error, failures);
    }
  }

  async #start(failed: (error: unknown) => void): Promise<Member> {
    const { host, store, peers } = this.#setup;
    const dials = new DialBackoff(host);
    await this.#repair.load();
    const { disk, stored } = await RaftDisk.open(store, host);
    const send = (node: string, message: RaftMessage, isBulk: boolean) => {
      if (!dials.allows(node, peers.link(node) !== undefined)) return;
      const name = isIdleMessage(message) ? idleMessageName : messageName;
      this.#setup.messenger.send(node, name, encodeRaftMessage(message), {
        reliability: "best-effort",
        priority: isBulk ? "high" : "critical",
        wait: false,
      }).catch(() => {}); // Raft retransmits.
    };
    try {
      const begun = await this.#pendingChange?.change(disk, stored);
      const contradicted = () => this.#reportContradiction();
      const dependencies = { host, disk, stored: begun ?? stored, send, failed, contradicted };
      const member = await Member.start(dependencies);
      this.#problem = undefined;
      return member;
    } catch (error) {
      await disk[Symbol.asyncDispose](); // The next member reopens it.
      throw error;
    }
  }

  #reportContradiction(): void {
    const { host } = this.#setup;
    host.log.error("The Raft leader has lost acknowledged writes; this member stops", {
      index: this.#member?.contradictedAt,
      remedy: contradictionRemedy,
    });
    this.#updateService().catch((error) => {
      host.log.warn("Failed to withdraw the coordination service", errorFields(error));
    });
  }

  /**
   * The membership loop: joins this node to the group and, on the leader, adjusts the membership.
   */
  async #maintainMembership(): Promise<void> {
    const { host } = this.#setup;
    const { signal } = this.#closing;
    for (let isJoinRecorded = false; !signal.aborted;) {
      await this.#ready.promise;
      try {
        if (this.#member !== undefined && !this.#isMember) await this.#join(this.#member);
        // A member that was replaced while it was away is not notified, so it asks to join again.
        // If that fails, it must still look for a recovered group below.
        else if (this.#member?.isCutOff) await this.#requestToJoin(this.#member).catch(() => {});
        await this.#updateService();
        if (this.#isMember) this.#repair.rebuilding = undefined;
        if (this.#isMember && !isJoinRecorded) {
          await this.#setup.onJoined();
          await this.#repair.joined();
          isJoinRecorded = true;
        }
        // A learner may have come since the drain, or a leader that does not know of it.
        if (this.#isDrained && !this.#isLeaving) await this.stepDown(checkIntervalMs);
        if (this.#member?.raft.role === "leader") this.#placement.regroup(this.#member);
        if (this.#member?.raft.role === "leader") void this.#otherGroups.outlast(this.#member);
        void this.presence.refresh();
        if (this.#member !== undefined && this.#member.state.origin.group !== "") {
          await this.#otherGroups.compare(this.#member);
        }
      } catch (error) {
        if (signal.aborted) return;
        host.log.debug("This node has not joined the Raft group yet", errorFields(error));
      }
      const waitMs = this.#isMember ? checkIntervalMs : checkIntervalMs / 4;
      await host.sleep(waitMs * (0.5 + host.random()), signal).catch(() => {});
    }
  }

  /** Asks to join the group, or bootstraps it. */
  async #join(member: Member): Promise<void> {
    const { services, peers, bootstraps, host, identity } = this.#setup;
    const { signal } = this.#closing;
    // The first node of a test or a script starts at once.
    const timeoutMs = bootstraps && identity.credentials === undefined ? 1 : groupLookupMs;
    let hasGroup = await services.appears(coordinationService.name, { timeoutMs, signal });
    if (!hasGroup && bootstraps) {
      await orAborted(this.#setup.untilFirstContact(), signal).catch(() => {});
      hasGroup = await services.appears(coordinationService.name, { timeoutMs: 0 });
    }
    // After a bootstrap or a restore, offering the former member would evict the new one.
    if (member !== this.#member) return;
    // A node that has left its group, or has lost its files, must not start a second one.
    const isNew = member.state.origin.group === "" && !this.#repair.hasJoined;
    if (hasGroup) {
      // Surviving workers pass on the service records of lost full nodes, which prove no group.
      const isInReach = this.#otherGroups.servers.some(({ node }) => peers.link(node)?.usable);
      if (isInReach) this.#searchingSinceMs = undefined;
      else this.#searchingSinceMs ??= host.now();
      await this.#requestToJoin(member);
      this.#searchingSinceMs = undefined;
    } else if (bootstraps && isNew && !signal.aborted) {
      const records = firstRecords(this.#setup.peers);
      await this.#bootstrapGroup({ group: host.id(), recoveries: 0, sessions: [], ...records });
    } else this.#searchingSinceMs ??= host.now() - timeoutMs;
  }

  async #bootstrapGroup(first: CoordinationSnapshot): Promise<void> {
    const { host, identity } = this.#setup;
    await this.#restartWith((disk) => disk.begin(identity.self.id, encodeSnapshot(first)));
    this.#searchingSinceMs = undefined;
    host.log.info("Bootstrapping the cluster's Raft group");
  }

  /**
   * Starts the Raft group of a cluster that has none, with this node as its first voter.
   * @throws `already_exists` if this node has state of a group, or hears of one; `conflict`
   * if another node is bootstrapping.
   */
  async bootstrap(): Promise<void> {
    const { host, peers, services, identity } = this.#setup;
    const { signal } = this.#closing;
    const refuseSecondGroup = () => {
      const hasState = this.#isMember || (this.#member?.state.origin.group ?? "") !== "";
      if (!hasState && this.#otherGroups.servers.length === 0) return;
      throw new MycnetError("already_exists", "this cluster already has a Raft group", {
        remedy:
          "`mycnet coordination` shows it. If a majority of its voters is permanently lost, " +
          "run `mycnet coordination recover`.",
      });
    };
    refuseSecondGroup();
    await using _claim = await claimBootstrap({
      host,
      peers,
      services,
      signal,
      self: identity.self.id,
    });
    refuseSecondGroup();
    await this.#bootstrapGroup(bootstrappedState(host));
    await this.#updateService();
  }

  /** Asks the leader to admit this node. The leader does so only if the group needs it. */
  async #requestToJoin(member: Member): Promise<void> {
    if (this.#isLeaving || member.contradictedAt !== undefined) return;
    const { client, host } = this.#setup;
    const limit = {
      host,
      ms: checkIntervalMs,
      what: "the Raft group",
      signal: this.#closing.signal,
    };
    this.#isOffered = true;
    this.#failedOffers++;
    const { group } = member.state.origin;
    this.#isOffered = await withTimeout(limit, (signal) => client.join(member.id, group, signal));
    if (this.#isOffered) this.#failedOffers--;
    else this.#repair.rebuilding = undefined; // The group may not need this node.
  }

  /**
   * Restarts the member with a change to its disk. A failed change is not retried, because it must
   * not take effect later, when the group may be healthy again.
   */
  async #restartWith(change: DiskChange): Promise<void> {
    if (this.#member === undefined || this.#pendingChange !== undefined) {
      const why = this.#problem ?? "it is starting";
      throw new MycnetError("unavailable", `this node's Raft member is not running: ${why}`, {
        remedy: "Retry once it is running. If its files are corrupted, stop the node, delete the " +
          "raft-* files, start it, and restore a backup.",
      });
    }
    const { promise } = this.#pendingChange = { change, ...Promise.withResolvers<void>() };
    this.#restart();
    await orAborted(promise, this.#closing.signal);
  }

  /**
   * Returns a snapshot of all committed state, for {@linkcode RaftSupervisor.recover}. A member
   * that is cut off or has just started may be far behind, so it first catches up to the group's
   * revision.
   * @throws `unavailable` if this node is not a member or does not catch up; `no_quorum`.
   */
  async backup(): Promise<Iterable<Uint8Array<ArrayBuffer>>> {
    const { client, host } = this.#setup;
    const remedy = "Send the request to the leader, which `mycnet coordination` shows.";
    const member = this.#member;
    if (member === undefined || !this.#isMember) {
      throw new MycnetError("unavailable", "this node is not a member of the Raft group", {
        remedy,
      });
    }
    if (member.contradictedAt !== undefined) {
      throw new MycnetError("unavailable", "this node's history differs from the leader's", {
        remedy,
      });
    }
    const { revision } = await client.read("backup", { key: "revision" }); // Any key will do.
    const untilMs = host.now() + catchUpMs;
    while (member.state.revision < revision) {
      if (host.now() > untilMs) {
        throw new MycnetError("unavailable", "this node has not caught up with the Raft log", {
          remedy,
        });
      }
      await host.sleep(20, this.#closing.signal);
    }
    return encodeSnapshot(member.state.snapshot());
  }

  /**
   * Starts a new group with this node as its only voter, after a permanent loss of quorum or from a
   * backup. Members of the former group that return discard their state and join it.
   * @param backup Default: the state on this node's disk, including entries not known to be
   * committed.
   * @throws `unavailable` if there is no state to recover; the disk's errors.
   */
  async recover(backup?: CoordinationSnapshot): Promise<void> {
    const { host, identity } = this.#setup;
    if (backup !== undefined) checkBackupFormat(backup);
    // A restore may be requested right after the node starts.
    while (this.#problem === undefined && (this.#member === undefined || this.#pendingChange)) {
      await host.sleep(20, this.#closing.signal);
    }
    if (backup === undefined && this.#member?.state.origin.group === "") {
      throw new MycnetError("unavailable", "this node has no Raft state", {
        remedy: "Recover on a node that was a member of the Raft group, or restore a backup.",
      });
    }
    await this.#restartWith(async (disk, { entries }) => {
      const state = await loadState(disk);
      for (const { index, kind, payload } of entries) {
        if (index <= disk.snapshot.index || kind !== "command") continue;
        for (const command of decodeCommands(payload)) state.apply(command);
      }
      const begun = recoveredState(host, state.snapshot(), backup);
      host.log.warn("Recovering the Raft group from this node", {
        revision: begun.revision,
        recoveries: begun.recoveries,
      });
      return await disk.begin(identity.self.id, encodeSnapshot(begun));
    });
  }

  /** See {@linkcode OtherGroups.formerMembers}. */
  formerMembers(): Promise<string[]> {
    return this.#otherGroups.formerMembers();
  }

  /** Serves the coordination service while this node is a member. */
  async #updateService(): Promise<void> {
    const { services } = this.#setup;
    const serves = this.#isMember && !this.#hasLeft && this.#member?.contradictedAt === undefined;
    if (serves === (this.#serving !== undefined)) return;
    this.#setup.client.offered(this.#setup.identity.self.id, serves);
    if (this.#serving !== undefined) {
      const serving = this.#serving;
      this.#serving = undefined;
      return await serving[Symbol.asyncDispose]();
    }
    this.#serving = services.serve(
      coordinationService,
      this.#handlers,
      { drainTimeoutMs: 0 },
    );
  }
}
