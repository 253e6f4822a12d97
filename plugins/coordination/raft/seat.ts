/**
 * A full node's place in the group: it runs the member that is on its disk, gets it into the group, and
 * as leader minds who else belongs to it.
 *
 * One node of a cluster is told to found the group; it does so once, and only if it hears of none. All
 * others offer themselves, and the leader takes as many as are of use (protocols/coordination/placement).
 * A member whose disk fails is thrown away and started again from what is there. One whose files are
 * damaged is replaced (repair.ts).
 */
import {
  type CoordinationSnapshot,
  decodeCommands,
  encodeSnapshot,
  hasRoom,
  nextMembers,
  recoveredSnapshot,
} from "@mycnet/protocols/coordination";
import {
  decodeRaftMessage,
  encodeRaftMessage,
  isIdleMessage,
  type RaftMessage,
  type RaftStored,
} from "@mycnet/protocols/raft";
import { textOf } from "@mycnet/protocols/text";
import type { Policy } from "../../../core/contracts/identity.ts";
import type { Messenger } from "../../../core/contracts/messenger.ts";
import { drained } from "../../../core/contracts/node.ts";
import { peerDown } from "../../../core/contracts/peers.ts";
import type { Store } from "../../../core/contracts/store.ts";
import type { HealthReport } from "../../../core/contracts/telemetry.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { errorFields } from "../../../core/kernel/host.ts";
import { backOff } from "../../../core/kit/time.ts";
import { orAborted, within } from "../../../core/kit/within.ts";
import { claimBootstrap } from "./bootstrap_claim.ts";
import type { GroupClient } from "./client.ts";
import { DialBackoff } from "./dial_backoff.ts";
import { RaftDisk } from "./disk.ts";
import type { MembershipView, RaftParticipant } from "./formation.ts";
import { checkBackupFormat, firstRecords, keepFormat, noRecords } from "./format.ts";
import { Forwarding } from "./forwarding.ts";
import { Handover, rolesOf } from "./handover.ts";
import { Member, stateOn } from "./member.ts";
import { OtherGroups } from "./other_groups.ts";
import { Placement, type PlacementSetup } from "./placement.ts";
import { isDamage, noQuorumRemedy, Repair } from "./repair.ts";
import { coordinationHandlers, coordinationService } from "./service.ts";

/** Under which members talk to each other. */
const messageName = "consensus.message/coordination";
/** Carries idle heartbeats. Earlier releases have no handler for it, and so never answer one. */
const idleMessageName = "consensus.message/coordination/idle";
/** How often a node that is no member offers itself, and the leader looks at the others, in ms. */
const beatMs = 2000;
/** For how long the founder listens for a group that there is already, in ms. */
const listenMs = 1000;
/** How long a node looks for its group before health says that there is none, in ms. */
const searchMs = 5000;
/** How long a leader that stops waits for the next one, in ms. */
const farewellMs = 1000;
/** How long a backup waits for this member to have all that was agreed, in ms. */
const catchUpMs = 10_000;
/** Waits before a member is started anew. */
const restarts = { initial: 1000, cap: 60_000, least: 0.5 };

/** What a seat works with. */
export interface SeatSetup extends PlacementSetup {
  readonly policy: Policy;
  readonly messenger: Messenger;
  readonly store: Store;
  readonly client: GroupClient;
  /** Whether a node answers on a link. */
  hears(node: string): boolean;
  /** This node is to found the group. */
  readonly founds: boolean;
  /** There is a group now, so nobody is to found one any more. */
  founded(): Promise<void>;
}

/** Changes what is on disk before a member starts. */
type DiskChange = (disk: RaftDisk, stored: RaftStored) => Promise<RaftStored>;

/** Runs a full node's Raft member, joins it to the group, and manages membership while it leads. */
export class Seat implements RaftParticipant, AsyncDisposable {
  readonly #setup: SeatSetup;
  readonly #closing = new AbortController();
  readonly #owned = new DisposableStack();
  readonly #work: Promise<unknown>;
  #member: Member | undefined;
  #serving: AsyncDisposable | undefined;
  #problem: string | undefined;
  #handsOver = true;
  /** Since when this node has been outside a group and has seen none, in monotonic ms. */
  #searchingSinceMs: number | undefined;
  /** Resolves when a member runs, or none will any more. */
  #ready = Promise.withResolvers<void>();
  /** What the next member is to begin with, in place of what is on disk. */
  #beginning: { readonly change: DiskChange } & PromiseWithResolvers<void> | undefined;
  /** Ends the member that runs, for another one. */
  #restart = (_error?: unknown): void => {};
  readonly #placement: Placement;
  readonly #otherGroups: OtherGroups;
  readonly #handover: Handover;
  readonly #repair: Repair;
  readonly #handlers: ReturnType<typeof coordinationHandlers>;
  /** This node is leaving the cluster, so it does not offer itself to the group. */
  #isLeaving = false;

  /** Starts at once. */
  constructor(setup: SeatSetup) {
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
      abandon: () => this.#begin((disk) => disk.begin()),
    });
    const admit = (id: number, node: string) => placement.admit(this.#member!, id, node);
    const handlers = this.#handlers = coordinationHandlers({ member, policy, admit });
    const forwarding = setup.client.route.forwarding = this.#owned.use(
      new Forwarding({ host, identity, policy, messenger, handlers, member, hears }),
    );
    this.#handover = this.#owned.use(
      new Handover({
        host,
        messenger,
        self: identity.self.id,
        signal: this.#closing.signal,
        member,
        placed: (member) => placement.placed(member),
        policy: () => placement.policy,
        hasOtherFullNodes: () => setup.peers.links().some(({ peer }) => peer.type === "sclerotia"),
        reachableMembers: () => forwarding.reachableMembers(),
      }),
    );
    this.#work = Promise.all([this.#run(), this.#mind()]);
  }

  /** What is wrong here, if anything is. */
  health(): HealthReport {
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
        "with `mycnet coordination restore` or start empty with `mycnet coordination bootstrap`";
      return { status: "degraded", reason };
    }
    const reason =
      "no Raft group was found, so locks, jobs and stores are unavailable: start its " +
      "voters or, if this cluster never had one, run `mycnet coordination bootstrap --yes` once";
    return { status: "degraded", reason };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const member = this.#member;
    if (member?.raft.role === "leader" && this.voters.length > 1 && this.#handsOver) {
      member.abdicate();
      const { host } = this.#setup;
      const untilMs = host.now() + farewellMs;
      while (member.raft.role === "leader" && host.now() < untilMs) await host.sleep(20);
    }
    this.#owned.dispose();
    this.#closing.abort();
    this.#ready.resolve();
    await this.#work;
  }

  /** The nodes that decide, as far as this one knows. */
  get voters(): readonly string[] {
    const members = this.#member?.raft.membership.members ?? [];
    return members.filter((it) => it.votes).map((it) => it.node).sort();
  }

  membership(): MembershipView {
    const { identity, founds: bootstraps } = this.#setup;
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
    if (!this.#isMember) return await this.#offer(member).catch(() => {}); // The caller retries.
    if (member.raft.role === "leader") this.#placement.regroup(member);
    await this.#serve();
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
    this.#isLeaving = true;
    const reason = await this.#handover.release(node, timeoutMs);
    this.#isLeaving = reason === undefined;
    await this.#serve();
    return reason;
  }

  skipHandover(): void {
    this.#handsOver = false;
    this.#setup.client.closesSession = false;
  }

  get #isMember(): boolean {
    const member = this.#member;
    return member?.raft.membership.members.some(({ id }) => id === member.id) ?? false;
  }

  /** Runs the member, and another one after it has failed. */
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
        this.#beginning?.resolve();
        this.#beginning = undefined;
        await this.#serve(); // It may be a member already, and soon lead.
        this.#ready.resolve();
        failure = await ended.promise;
      } catch (error) {
        failure = error;
        this.#beginning?.reject(error);
        this.#beginning = undefined;
      }
      signal.removeEventListener("abort", end);
      const member = this.#member;
      this.#member = undefined;
      // Who waits for the next member goes on waiting when that cannot start.
      if (member !== undefined) this.#ready = Promise.withResolvers();
      await this.#serve();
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
      }).catch(() => {}); // Raft says it again.
    };
    try {
      const begun = await this.#beginning?.change(disk, stored);
      const member = await Member.start({ host, disk, stored: begun ?? stored, send, failed });
      this.#problem = undefined;
      return member;
    } catch (error) {
      await disk[Symbol.asyncDispose](); // The next one opens it again.
      throw error;
    }
  }

  /** Gets this node into the group, and as its leader others. */
  async #mind(): Promise<void> {
    const { host } = this.#setup;
    const { signal } = this.#closing;
    for (let isFounded = false; !signal.aborted;) {
      await this.#ready.promise;
      try {
        if (this.#member !== undefined && !this.#isMember) await this.#join(this.#member);
        // One that was replaced while it was away hears of that from nobody.
        // Where nobody takes it, it still has to look for a recovered group below.
        else if (this.#member?.isCutOff) await this.#offer(this.#member).catch(() => {});
        await this.#serve();
        if (this.#isMember) this.#repair.rebuilding = undefined;
        if (this.#isMember && !isFounded) {
          await this.#setup.founded();
          await this.#repair.joined();
          isFounded = true;
        }
        if (this.#member?.raft.role === "leader") this.#placement.regroup(this.#member);
        if (this.#member?.raft.role === "leader") void this.#otherGroups.outlast(this.#member);
        if (this.#member !== undefined && this.#isMember) {
          await this.#otherGroups.compare(this.#member);
        }
      } catch (error) {
        if (signal.aborted) return;
        host.log.debug("This node has not joined the Raft group yet", errorFields(error));
      }
      const waitMs = this.#isMember ? beatMs : beatMs / 4;
      await host.sleep(waitMs * (0.5 + host.random()), signal).catch(() => {});
    }
  }

  /** Offers this node to the group, or founds it. */
  async #join(member: Member): Promise<void> {
    const { services, founds, host, identity } = this.#setup;
    const { signal } = this.#closing;
    // Where nodes are known by fiat, clusters come and go, and nothing that was decided is lost.
    const timeoutMs = founds && identity.credentials === undefined ? 1 : listenMs;
    const hasGroup = await services.appears(coordinationService.name, { timeoutMs, signal });
    // After a bootstrap or a restore, offering the former member would evict the new one.
    if (member !== this.#member) return;
    // A node that has left its group, or has lost its files, must not start a second one.
    const isNew = member.state.origin.group === "" && !this.#repair.hasJoined;
    if (hasGroup) {
      this.#searchingSinceMs = undefined;
      await this.#offer(member);
    } else if (founds && isNew && !signal.aborted) {
      await this.#beginGroup(firstRecords(this.#setup.peers));
    } else this.#searchingSinceMs ??= host.now() - timeoutMs;
  }

  async #beginGroup(records: typeof noRecords): Promise<void> {
    const { host, identity } = this.#setup;
    const first = { group: host.id(), recoveries: 0, sessions: [], ...records };
    await this.#begin((disk) => disk.begin(identity.self.id, encodeSnapshot(first)));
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
    await this.#beginGroup(noRecords);
    await this.#serve();
  }

  /** Has the leader take this node in, if it is of use there and not yet in. */
  async #offer(member: Member): Promise<void> {
    if (this.#isLeaving) return;
    const { client, host } = this.#setup;
    const limit = { host, ms: beatMs, what: "the Raft group", signal: this.#closing.signal };
    const isAdmitted = await within(limit, (signal) => client.join(member.id, signal));
    if (!isAdmitted) this.#repair.rebuilding = undefined; // The group may not need this node.
  }

  /**
   * Has another member take the place of the one that runs. It is tried once: what has failed must not
   * happen at some later time, when the group may be well again.
   */
  async #begin(change: DiskChange): Promise<void> {
    if (this.#member === undefined || this.#beginning !== undefined) {
      const why = this.#problem ?? "it is starting";
      throw new MycnetError("unavailable", `this node's Raft member is not running: ${why}`, {
        remedy: "Retry once it is running. If its files are corrupted, stop the node, delete the " +
          "raft-* files, start it, and restore a backup.",
      });
    }
    const { promise } = this.#beginning = { change, ...Promise.withResolvers<void>() };
    this.#restart();
    await orAborted(promise, this.#closing.signal);
  }

  /**
   * Everything that was agreed until now, as a file that {@linkcode Seat.recover} takes. A member that is
   * cut off, or has just started, may have next to nothing of it, so the group is asked how far it is.
   * @throws `unavailable` where this node is no member, or stays behind; `no_quorum`.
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
    const { revision } = await client.read("backup", { key: "revision" }); // Any key tells it.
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
   * Has this node go on alone, as the first of a group whose others are lost, or with a backup. Members of
   * the former group that come back give way and join it.
   * @param backup Default: what is on the disk of this node, also what it cannot know to be decided.
   * @throws `unavailable` where there is nothing to go on with, and what the disk fails with.
   */
  async recover(backup?: CoordinationSnapshot): Promise<void> {
    const { host, identity } = this.#setup;
    if (backup !== undefined) checkBackupFormat(backup);
    // A restore is asked for as soon as the node has started.
    while (this.#problem === undefined && (this.#member === undefined || this.#beginning)) {
      await host.sleep(20, this.#closing.signal);
    }
    if (backup === undefined && this.#member?.state.origin.group === "") {
      throw new MycnetError("unavailable", "this node has no Raft state", {
        remedy: "Recover on a node that was a member of the Raft group, or restore a backup.",
      });
    }
    await this.#begin(async (disk, { entries }) => {
      const state = await stateOn(disk);
      for (const { index, kind, payload } of entries) {
        if (index <= disk.snapshot.index || kind !== "command") continue;
        for (const command of decodeCommands(payload)) state.apply(command);
      }
      const present = state.snapshot();
      const begun = recoveredSnapshot(
        keepFormat(backup ?? present, present),
        present,
        host.id(),
        host.wallTime(),
      );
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

  /** Serves the others as long as this node is a member. */
  async #serve(): Promise<void> {
    const { services } = this.#setup;
    if (this.#isMember === (this.#serving !== undefined)) return;
    this.#setup.client.offered(this.#setup.identity.self.id, this.#isMember);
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
