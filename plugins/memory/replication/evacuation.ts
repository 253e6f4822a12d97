/**
 * Moves this node's replicas to other nodes for a stop, a drain or a leave.
 *
 * Only a primary can fill a replica, so a move has two steps. A primary swaps roles with a backup
 * that stays. A backup asks its primary to replace it, and acknowledges checkpoints until then. Both
 * are repeated for as long as the replica is here, which also covers a failover in between.
 *
 * An ephemeral primary keeps its lasting backup as the successor, so that a lasting copy exists at
 * every moment. A standby then fetches the region from there.
 *
 * An open region is taken from its program in two cases only: the program watches the signal and a
 * standby waits, or the node has drained for a leave, which nothing can refuse any more.
 */
import {
  anySignal,
  backOff,
  type Handover,
  type Holder,
  type Holding,
  type NodeControl,
  stopExtended,
  textOf,
} from "../../../core/mod.ts";
import { linkedActor } from "../../shared/node/actors.ts";
import { type CopyProgress, replacementSchema } from "./control_messages.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import type { Leadership } from "./leadership.ts";
import type { LocalReplica } from "./local_replica.ts";
import type { Regions } from "./regions.ts";
import { rolesChanged } from "./records.ts";
import type { ReplicaManager } from "./replica_manager.ts";
import { SpareNodes } from "./spare_nodes.ts";

/** The pauses between attempts to move a replica. */
const retries = { initial: 25, cap: 1000, least: 0.5 };
/** A stop or a drain gives up on a replica after this many failures in a row. One may be a race. */
const maxFailures = 3;
/** The time between two looks of a stop or a drain at the moves, in ms. */
const checkMs = 20;
/** The least time for which a program can still commit once it has been told of a move, in ms. */
const graceMs = 5000;
/** How long a drain waits for the program to close a region, in ms. It may await the drain first. */
const closingMs = 500;
/** The longest time for which a stopping backup waits for the copy that replaces it, in ms. */
const copyMs = 600_000;

/** The move of one replica. */
interface Move {
  /**
   * - `closing`: the program has been asked to close the region.
   * - `deferred`: the program needs the region here. The backup is on a node that stays.
   */
  state: "moving" | "closing" | "deferred";
  /** True once the program has fetched the region back, which discards a copy in progress. */
  wasFetched?: boolean;
  /** Ends the pause after the current attempt. */
  wake: AbortController;
  failures: number;
  obstacle?: string | undefined;
  /** The primary's progress in replacing this backup. */
  copy?: CopyProgress | undefined;
}

/** Lists the replicas that depend on this node, and moves them away. */
export class Evacuation implements AsyncDisposable {
  readonly #dependencies: ReplicationDependencies;
  readonly #replicas: ReplicaManager;
  readonly #regions: Regions;
  readonly #control: Pick<NodeControl, "leaving">;
  readonly #moves = new Map<LocalReplica, Move>();
  readonly #spares: SpareNodes;
  readonly #workEnded = new AbortController();
  readonly #listener: Disposable;
  /** The operation in progress. A stop or a drain replaces a leave, and never ends. */
  #handover: Handover | undefined;
  /** The signal of the latest leave. A drained node can leave too. */
  #leaveCancelled: AbortSignal | undefined;

  /** One holder starts the moves. The other adds those that had to wait for the node's work. */
  readonly holders: readonly Holder[] = [{
    holdings: (absence) => absence === "short" ? this.#unprotected() : this.#remaining(),
    handOver: (handover) => this.#begin(handover),
    isNeeded: () => this.#replicas.all().some((it) => it.spec.kind === "region" && !it.isAlone),
  }, {
    stage: "output",
    holdings: () => [],
    handOver: (handover) => this.#finish(handover),
  }];

  constructor(
    dependencies: ReplicationDependencies,
    replicas: ReplicaManager,
    regions: Regions,
    control: Pick<NodeControl, "leaving">,
  ) {
    this.#control = control;
    this.#dependencies = dependencies;
    this.#replicas = replicas;
    this.#regions = regions;
    this.#spares = new SpareNodes(dependencies, replicas);
    this.#listener = dependencies.host.on(rolesChanged, (name) => {
      const local = replicas.replicaOf(name);
      if (local === undefined) return;
      this.#advance(local);
      this.#noteFetch(local);
      this.#spares.refresh(local);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#workEnded.signal.aborted && !this.#control.leaving) await this.#awaitCopies();
    this.#listener[Symbol.dispose]();
    this.#handover = undefined;
  }

  /** A region's commits would wait for the rest of a copy, so its backup stays until that is done. */
  async #awaitCopies(): Promise<void> {
    const { host } = this.#dependencies;
    const isBeingReplaced = ([local, { copy }]: [LocalReplica, Move]) =>
      local.spec.kind === "region" && local.leadership === undefined && !local.isAlone &&
      copy !== undefined && !copy.isFailing;
    if (!this.#moves.entries().some(isBeingReplaced)) return;
    host.log.info("The stop waits until the regions that this node backs up have new backups.");
    host.emit(stopExtended, 2 * copyMs); // A save may follow.
    const untilMs = host.now() + copyMs;
    while (host.now() < untilMs && this.#moves.entries().some(isBeingReplaced)) {
      await host.sleep(checkMs);
    }
  }

  /** True during a leave that can still be refused or cancelled. */
  get #isLeavePending(): boolean {
    return this.#leaveCancelled?.aborted === false && !this.#control.leaving;
  }

  /** True once a node that leaves has drained. It stops as soon as its replicas have moved. */
  get #isLeaveEnding(): boolean {
    return this.#workEnded.signal.aborted && this.#control.leaving;
  }

  #noteFetch(local: LocalReplica): void {
    const move = this.#moves.get(local);
    const claim = this.#regions.claimOf(local.spec.name);
    if (move === undefined || local.leadership === undefined) return;
    if (claim?.isStandby === false && claim.region === undefined) move.wasFetched = true;
  }

  /** The memories whose second copy is missing, is being replaced, or could not be replaced. */
  #unprotected(): Holding[] {
    return this.#replicas.all().flatMap((local): Holding | [] => {
      const { spec, isAlone, leadership, replica } = local;
      const name = `${spec.kind} "${spec.name}"`;
      const copy = leadership?.copy;
      if (isAlone) {
        const waitingFor = `to back up "${spec.name}", of which it has the only copy`;
        // Other nodes may need a restart to pass their rehearsal, as for a newer QEMU.
        const isRefused = replica.rehearse && !copy && leadership?.status().problem;
        return isRefused ? { name, waitingFor, redundancy: "lost" } : { name, waitingFor };
      }
      if (copy) return { name, waitingFor: `to copy "${spec.name}" to "${copy.node}"` };
      return this.#withoutThirdNode(local, name) ?? [];
    });
  }

  /** Returns a holding if no running node could take this node's copy of a memory. */
  #withoutThirdNode(local: LocalReplica, name: string): Holding | undefined {
    const memory = local.spec.name;
    if (this.#replicas.neighbours(memory).length >= 2) {
      return this.#spares.allRefuse(local) ? { name, redundancy: "none" } : undefined;
    }
    const { peers, policy } = this.#dependencies;
    const able = peers.list().filter((it) =>
      it.type !== "hyphae" && it.state !== "left" &&
      !policy.refusal(linkedActor(peers, it), "hold", memory)
    );
    if (able.length < 2) return { name, redundancy: "none" };
    if (able.filter((it) => it.state === "alive").length >= 2) return undefined;
    return { name, redundancy: "lost", waitingFor: `to get a spare node for ${name}` };
  }

  #remaining(): Holding[] {
    return this.#replicas.all().flatMap((local) => {
      const { spec: { kind, name }, leadership } = local;
      const move = this.#moves.get(local);
      const movesLast = move?.state === "deferred" && this.#isLeavePending;
      if (movesLast && !local.isAlone) return [];
      const copy = leadership ? leadership.copy : move?.copy;
      const progress = copy ? ` (${Math.floor(100 * copy.filled)}% copied to "${copy.node}")` : "";
      const isStranded = leadership !== undefined && leadership.search.others().length < 2;
      return {
        name: `${kind} "${name}"${progress}`,
        obstacle: this.#dependencies.records.undecided.get(name) ??
          this.#obstacleOf(local, copy),
        blocker: isStranded ? nowhereToGo(local, "its copies need two other nodes") : undefined,
      };
    });
  }

  #obstacleOf(local: LocalReplica, copy: CopyProgress | undefined): string | undefined {
    const { kind, name } = local.spec;
    if (copy?.isFailing) {
      return `copying ${kind} "${name}" to "${copy.node}" keeps failing; see the logs of that node`;
    }
    const move = this.#moves.get(local);
    if (copy !== undefined || move === undefined) return undefined;
    // By then the node stops at the first obstacle.
    return this.#isLeaveEnding && move.failures < maxFailures ? undefined : move.obstacle;
  }

  async #begin(handover: Handover): Promise<void> {
    if (handover.signal.aborted) return;
    const isLeave = handover.operation === "leave";
    if (isLeave) this.#leaveCancelled = handover.signal;
    if (isLeave && this.#handover !== undefined) return this.#advanceAll();
    this.#handover = handover;
    this.#replicas.departure = handover.operation;
    handover.signal.addEventListener("abort", () => {
      if (this.#handover !== handover) return;
      this.#handover = undefined;
      this.#replicas.departure = undefined;
    });
    this.#advanceAll();
    // Not `closing`: the node's work ends after this stage, and the program may wait for that.
    if (!isLeave) await this.#waitWhile(["moving"], handover.timeoutMs);
  }

  async #finish({ operation, timeoutMs }: Handover): Promise<void> {
    if (operation === "leave") return; // The node still serves.
    this.#workEnded.abort();
    this.#advanceAll();
    const { host } = this.#dependencies;
    const untilMs = host.now() + timeoutMs;
    await this.#waitWhile(["moving", "closing"], Math.min(closingMs, timeoutMs));
    await this.#waitWhile(["moving"], untilMs - host.now());
  }

  /** Waits while a move that can still succeed is in one of the states. */
  async #waitWhile(states: readonly Move["state"][], timeoutMs: number): Promise<void> {
    const { host } = this.#dependencies;
    const untilMs = host.now() + timeoutMs;
    const isPending = ([local, move]: [LocalReplica, Move]) =>
      states.includes(move.state) &&
      (move.failures < maxFailures || local.leadership?.copy !== undefined) &&
      this.#replicas.neighbours(local.spec.name).length > 0;
    while (host.now() < untilMs && this.#moves.entries().some(isPending)) {
      await host.sleep(Math.min(checkMs, untilMs - host.now()));
    }
  }

  #advanceAll(): void {
    if (this.#isLeaveEnding) this.#regions.seal();
    for (const local of this.#replicas.all()) this.#advance(local);
  }

  /** Starts a replica's move, or has it try again at once. */
  #advance(local: LocalReplica): void {
    if (this.#handover === undefined) return;
    const move = this.#moves.get(local);
    if (move === undefined) return void this.#move(local);
    if (move.state !== "closing") move.state = "moving";
    move.wake.abort();
  }

  async #move(local: LocalReplica): Promise<void> {
    const { host } = this.#dependencies;
    const move: Move = { state: "moving", wake: new AbortController(), failures: 0 };
    this.#moves.set(local, move);
    let idleRounds = 0;
    while (this.#handover !== undefined && !local.discarded.aborted) {
      move.wake = new AbortController();
      const { leadership } = local;
      const attempt = leadership
        ? this.#movePrimary(local, leadership, move)
        : this.#moveBackup(local, move);
      const { kind, name } = local.spec;
      move.obstacle = await attempt.catch((it) => `${kind} "${name}" cannot move: ${textOf(it)}`);
      move.failures = move.obstacle === undefined ? 0 : move.failures + 1;
      if (move.obstacle !== undefined) move.state = "moving";
      if (move.wake.signal.aborted || leadership !== local.leadership) idleRounds = 0;
      await backOff(host, retries, idleRounds++, anySignal(move.wake.signal, local.discarded));
    }
    this.#moves.delete(local);
  }

  /** Asks the primary for a replacement. @returns the obstacle, if any. */
  async #moveBackup(local: LocalReplica, move: Move): Promise<string | undefined> {
    const { ask } = this.#dependencies;
    const { name, primary } = local.record;
    move.state = "moving";
    if (local.isAlone) return undefined;
    try {
      const reply = await ask(primary.node, { do: "replace", name, id: local.id }, local.discarded);
      const { copy, problem } = replacementSchema.parse(reply);
      move.copy = copy;
      return problem && nowhereToGo(local, problem);
    } catch (error) {
      move.copy = undefined;
      throw error;
    }
  }

  /** Hands the primary role to a node that stays. @returns the obstacle, if any. */
  async #movePrimary(
    local: LocalReplica,
    leadership: Leadership,
    move: Move,
  ): Promise<string | undefined> {
    const { replica, spec: { name } } = local;
    const problem = await this.#findSuccessor(leadership);
    if (problem !== undefined) return nowhereToGo(local, problem);
    const handover = this.#handover;
    if (handover === undefined || !leadership.isBacked) return undefined;
    move.obstacle = undefined;
    move.failures = 0;
    move.state = "moving";
    if (replica.migrate !== undefined) await replica.migrate();
    else if (this.#isNeededHere(local, leadership, move)) move.state = "deferred";
    else if (replica.idle) await leadership.handOver();
    else {
      move.state = "closing";
      using _recall = handover.operation === "leave"
        ? await this.#regions.recall(name, Math.max(graceMs, handover.workMs))
        : await this.#regions.recall(name, graceMs, this.#workEnded.signal);
      move.state = "moving";
      await leadership.handOver();
    }
    return undefined;
  }

  /** Makes a node that stays the backup, a standby if possible. @returns why there is none. */
  async #findSuccessor(leadership: Leadership): Promise<string | undefined> {
    const { search, backup } = leadership;
    const isLastingBackup = (node: string) =>
      node === backup && search.needsLastingBackup && !search.isFleeting(node);
    const rank = (node: string) =>
      isLastingBackup(node) ? -1 : 2 * Number(!search.isStandby(node)) + Number(node !== backup);
    const nodes = search.candidates().sort((a, b) => rank(a) - rank(b));
    const problem = await search.offer(nodes, async (node) => {
      if (this.#handover !== undefined) await leadership.moveBackup(node);
    });
    const successor = leadership.backup;
    if (problem !== undefined || successor === undefined) return problem;
    // A leave that is going to be refused must not interrupt the program first.
    if (!this.#isLeavePending) return undefined;
    return await search.offer(search.candidatesOf(successor));
  }

  /** Whether the primary role must stay with this node's program for now. */
  #isNeededHere(local: LocalReplica, { search, backup }: Leadership, move: Move): boolean {
    if (this.#isLeaveEnding) return false;
    if (local.replica.idle) {
      // A program that keeps fetching the region would keep the leave from ending.
      return move.wasFetched === true && (this.#isLeavePending || this.#control.leaving);
    }
    const region = this.#regions.claimOf(local.spec.name)?.region;
    const isAwaited = search.needsLastingBackup ? search.hasStandby : search.isStandby(backup!);
    return !region?.isWatched || !isAwaited;
  }
}

function nowhereToGo({ spec: { kind, name } }: LocalReplica, reason: string): string {
  const command = kind === "vm" ? `vm stop ${name}\` and \`mycnet vm remove` : "memory remove";
  return `${kind} "${name}" has no node to move to (${reason}). Start another node that can ` +
    `hold it, run \`mycnet ${command} ${name}\`, or use --force`;
}
