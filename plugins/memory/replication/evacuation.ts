/**
 * Moves this node's replicas to other nodes for a stop, a drain or a leave.
 *
 * Only a primary can fill a replica, so a move has two steps. A primary swaps roles with a backup
 * that stays. A backup asks its primary to replace it, and acknowledges checkpoints until then. Both
 * are repeated for as long as the replica is here, which also covers a failover in between.
 */
import { textOf } from "@mycnet/protocols/text";
import type { Handover, Holder, Holding } from "../../../core/contracts/holders.ts";
import { backOff } from "../../../core/kit/time.ts";
import { anySignal } from "../../../core/kit/timeout.ts";
import { type CopyProgress, replacementSchema } from "./control_messages.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import type { Leadership } from "./leadership.ts";
import type { LocalReplica } from "./local_replica.ts";
import type { Regions } from "./regions.ts";
import { type ReplicaManager, rolesChanged } from "./replica_manager.ts";

/** The pauses between attempts to move a replica. */
const retries = { initial: 25, cap: 1000, least: 0.5 };
/** A stop or a drain gives up on a replica after this many failures in a row. One may be a race. */
const maxFailures = 3;
/** The time between two looks of a stop or a drain at the moves, in ms. */
const checkMs = 20;
/** The first release whose primaries replace a backup on request. */
const replacingRelease = 6;

/** The move of one replica. */
interface Move {
  /**
   * - `closing`: the program has been asked to close the region.
   * - `deferred`: the other copy is on a node that stays, and this one cannot move yet.
   */
  state: "moving" | "closing" | "deferred";
  /** Ends the pause after the current attempt. */
  wake: AbortController;
  failures: number;
  obstacle?: string | undefined;
  /** The primary's progress in replacing this backup. */
  copy?: CopyProgress | undefined;
}

/** Lists the replicas that depend on this node, and moves them away. */
export class Evacuation implements Disposable {
  readonly #dependencies: ReplicationDependencies;
  readonly #replicas: ReplicaManager;
  readonly #regions: Regions;
  readonly #moves = new Map<LocalReplica, Move>();
  readonly #workEnded = new AbortController();
  readonly #listener: Disposable;
  /** The operation in progress. A stop or a drain replaces a leave, and never ends. */
  #handover: Handover | undefined;

  /** One holder starts the moves. The other adds those that had to wait for the node's work. */
  readonly holders: readonly Holder[] = [{
    holdings: (absence) => absence === "short" ? this.#unprotected() : this.#remaining(),
    handOver: (handover) => this.#begin(handover),
  }, {
    stage: "output",
    holdings: () => [],
    handOver: (handover) => this.#finish(handover),
  }];

  constructor(dependencies: ReplicationDependencies, replicas: ReplicaManager, regions: Regions) {
    this.#dependencies = dependencies;
    this.#replicas = replicas;
    this.#regions = regions;
    this.#listener = dependencies.host.on(rolesChanged, (name) => {
      const local = replicas.replicaOf(name);
      if (local !== undefined) this.#advance(local);
    });
  }

  [Symbol.dispose](): void {
    this.#listener[Symbol.dispose]();
    this.#handover = undefined;
  }

  /** The memories whose second copy is missing or being replaced. */
  #unprotected(): Holding[] {
    return this.#replicas.all().flatMap(({ spec, isAlone, leadership }) => {
      const name = `${spec.kind} "${spec.name}"`;
      if (isAlone) {
        return { name, waitingFor: `to back up "${spec.name}", of which it has the only copy` };
      }
      const copy = leadership?.copy;
      return copy ? { name, waitingFor: `to copy "${spec.name}" to "${copy.node}"` } : [];
    });
  }

  #remaining(): Holding[] {
    return this.#replicas.all().flatMap((local) => {
      const { spec: { kind, name }, leadership } = local;
      const move = this.#moves.get(local);
      if (move?.state === "deferred" && !local.isAlone) return [];
      const copy = leadership ? leadership.copy : move?.copy;
      const progress = copy ? ` (${Math.floor(100 * copy.filled)}% copied to "${copy.node}")` : "";
      const isStranded = leadership !== undefined && leadership.search.others().length < 2;
      return {
        name: `${kind} "${name}"${progress}`,
        obstacle: this.#dependencies.records.undecided.get(name) ??
          (copy ? undefined : move?.obstacle),
        blocker: isStranded ? nowhereToGo(local, "its copies need two other nodes") : undefined,
      };
    });
  }

  async #begin(handover: Handover): Promise<void> {
    const isLeave = handover.operation === "leave";
    if (handover.signal.aborted || isLeave && this.#handover !== undefined) return;
    this.#handover = handover;
    this.#replicas.isDeparting = true;
    handover.signal.addEventListener("abort", () => {
      if (this.#handover !== handover) return;
      this.#handover = undefined;
      this.#replicas.isDeparting = false;
    });
    this.#advanceAll();
    // Not `closing`: the node's work ends after this stage, and the program may wait for that.
    if (!isLeave) await this.#waitWhile(["moving"], handover.timeoutMs);
  }

  async #finish({ operation, timeoutMs }: Handover): Promise<void> {
    if (operation === "leave") return; // The node still serves.
    this.#workEnded.abort();
    this.#advanceAll();
    await this.#waitWhile(["moving", "closing"], timeoutMs);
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
    for (const local of this.#replicas.all()) this.#advance(local);
  }

  /** Starts a replica's move, or has it try again at once. */
  #advance(local: LocalReplica): void {
    if (this.#handover === undefined) return;
    const move = this.#moves.get(local);
    if (move === undefined) return void this.#move(local);
    if (move.state === "deferred") move.state = "moving";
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
    const { ask, peers } = this.#dependencies;
    const { name, primary } = local.record;
    // An older primary finds its next backup once this one has gone.
    const isOlder = (peers.get(primary.node)?.release ?? Infinity) < replacingRelease;
    move.state = isOlder && !local.isAlone ? "deferred" : "moving";
    if (isOlder || local.isAlone) return undefined;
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
    else if (replica.idle) await leadership.handOver();
    else if (this.#mayInterrupt(name, leadership, handover)) {
      move.state = "closing";
      using _recall = await this.#regions.recall(name, handover.workMs, this.#workEnded.signal);
      move.state = "moving";
      await leadership.handOver();
    } else move.state = "deferred";
    return undefined;
  }

  /** Makes a node that stays the backup, a standby if possible. @returns why there is none. */
  async #findSuccessor(leadership: Leadership): Promise<string | undefined> {
    const { search, backup } = leadership;
    const rank = (node: string) => 2 * Number(!search.isStandby(node)) + Number(node !== backup);
    const nodes = search.candidates().sort((a, b) => rank(a) - rank(b));
    const problem = await search.offer(nodes, async (node) => {
      if (this.#handover !== undefined) await leadership.moveBackup(node);
    });
    const successor = leadership.backup;
    if (problem !== undefined || successor === undefined) return problem;
    // A leave that is going to be refused must not interrupt the program first.
    if (this.#handover?.operation !== "leave") return undefined;
    return await search.offer(search.candidatesOf(successor));
  }

  /** Whether a memory that the program is using should be taken from it now. */
  #mayInterrupt(name: string, { search, backup }: Leadership, { operation }: Handover): boolean {
    const hasWorkEnded = this.#workEnded.signal.aborted;
    const claim = this.#regions.claimOf(name);
    if (claim !== undefined && claim.region === undefined) return false; // It is being opened.
    // Callers wait for the standby. But a program that ignores the signal would go on serving.
    if (search.isStandby(backup!)) return hasWorkEnded || claim?.region?.isWatched === true;
    // The program would only fetch it back.
    if (claim?.isLate) return false;
    // In a stop, the program may still commit while it shuts down.
    return operation === "leave" || operation === "drain" && hasWorkEnded;
  }
}

function nowhereToGo({ spec: { kind, name } }: LocalReplica, reason: string): string {
  const command = kind === "vm" ? "vm stop" : "memory remove";
  return `${kind} "${name}" has no node to move to (${reason}). Start another node that can ` +
    `hold it, run \`mycnet ${command} ${name}\`, or use --force`;
}
