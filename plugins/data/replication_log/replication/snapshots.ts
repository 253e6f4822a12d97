/**
 * Copies a shard's state to a host that the log alone cannot catch up.
 *
 * A transfer is a series of numbered _steps_, each of which the receiver confirms before the next
 * is sent. Step 0 discards the receiver's old copy. The following steps each carry a chunk, within
 * the receiver's window (flow_control/window.ts). A final empty step installs the new copy. An
 * empty state needs only one step, and waits for no other transfer.
 *
 * The class plays both sides. `handleSnapshot`, `isLoading` and `forget` are the receiver, and all
 * else is the sender. A transfer is identified by `copy`, the random id of the new copy.
 *
 * A transfer that stalls is abandoned, and the primary starts again by asking what the follower
 * has.
 */
import type { FollowerProgress, ShardLoaded, ShardSnapshot } from "@mycnet/protocols/replication";
import {
  errorFields,
  logLimits,
  MycnetError,
  orAborted,
  raceTimeout,
  RateLimitedLogger,
} from "../../../../core/mod.ts";
import { randomId, type Shard, type ShardOwner } from "../shard/shard.ts";
import type { Transfer } from "./transfer.ts";

/** The transfers that one log sends at a time, besides those of empty states. */
const maxTransfers = 4;
/** How long one step may take, in ms. */
const stepMs = 15_000;
/** The pause after a failed transfer, in ms. */
const retryMs = 500;
/** A transfer is failing after this many attempts in a row. */
const maxFailures = 3;
/**
 * The step with which a receiver refuses a transfer. No real step gets as high as this or the next.
 */
const refusedStep = 2 ** 31 - 1;
/** The only step of the transfer of an empty state. */
const emptyStep = 2 ** 31 - 2;
const noChunk = new Uint8Array(0);

/** The last entry that a snapshot includes. The new copy continues from the log after it. */
type Position = Pick<ShardSnapshot, "sequence" | "sequenceEpoch">;

/** A transfer from this node. */
interface Outgoing {
  readonly shard: Shard;
  readonly node: string;
  readonly follower: FollowerProgress;
  /** The fields that are the same in all steps. */
  readonly header: Omit<ShardSnapshot, keyof Position | "step" | "chunk">;
  readonly cancel: AbortController;
  /** Aborts with `cancel`, or when this node stops being the primary. */
  readonly signal: AbortSignal;
  /** The step that is being sent. */
  step: number;
  sentBytes: number;
  /** Called when the receiver has confirmed that step. */
  loaded: () => void;
}

/** Sends and receives the snapshots of one log. */
export class Snapshots {
  readonly #owner: ShardOwner;
  readonly #log: RateLimitedLogger;
  /** By the id of the new copy. */
  readonly #outgoing = new Map<number, Outgoing>();
  /** The shards whose transfer cannot start until another has ended. */
  readonly #waiting = new Set<Shard>();
  /** The id and next step of the copy that each shard is loading. */
  readonly #incoming = new Map<Shard, { readonly copy: number; step: number }>();
  /** The attempts that have failed in a row, and the most bytes that one of them has sent. */
  readonly #failures = new WeakMap<FollowerProgress, { count: number; sentBytes: number }>();

  constructor(owner: ShardOwner) {
    this.#owner = owner;
    this.#log = new RateLimitedLogger(owner.host);
  }

  /** Starts the transfers that a primary's followers need, as far as the limit allows. */
  start(shard: Shard, isUp: (node: string) => boolean): void {
    this.#waiting.delete(shard);
    for (const { node, needsSnapshot } of shard.leader?.followers ?? []) {
      if (!needsSnapshot || shard.snapshots.has(node) || !isUp(node)) continue;
      if (this.waitsForRoom(shard, node)) continue;
      if (shard.isEmpty) void this.#runTransfer(shard, node, emptyStep);
      else if (this.#mayStart(shard, node)) void this.#runTransfer(shard, node, 0);
      else this.#waiting.add(shard);
    }
  }

  /** True if a follower's transfer does not start, because its host is short of disk space. */
  waitsForRoom(shard: Shard, node: string): boolean {
    const follower = shard.leader?.progressOf(node);
    // A copy that replaces another takes its space.
    if (!follower?.needsSnapshot || follower.copy || shard.snapshots.has(node)) return false;
    return !shard.isEmpty && !shard.needsCopy && this.#owner.isDiskShort(node);
  }

  /** Lists the transfers of a shard that are running or have failed. */
  transfersOf(shard: Shard): Transfer[] {
    return [...shard.leader?.followers ?? []].flatMap((follower) => {
      const failures = this.#failures.get(follower);
      const isRetried = failures !== undefined && follower.needsSnapshot;
      if (!isRetried && !shard.snapshots.has(follower.node)) return [];
      const sentBytes = shard.snapshotBytes.get(follower) ?? 0;
      // A transfer that has got further than all failed attempts is making progress.
      const isFailing = failures !== undefined && failures.count >= maxFailures &&
        sentBytes <= failures.sentBytes;
      return {
        log: this.#owner.name,
        shard: shard.number,
        to: follower.node,
        sentBytes,
        isFailing,
      };
    });
  }

  /** Abandons the transfers to a node, whose link was lost. */
  cancel(node: string): void {
    for (const outgoing of this.#outgoing.values()) {
      if (outgoing.node === node) {
        outgoing.cancel.abort(new MycnetError("link_lost", "the link was lost"));
      }
    }
  }

  /** Handles a receiver's confirmation. */
  handleLoaded(node: string, { copy, step }: ShardLoaded): void {
    const outgoing = this.#outgoing.get(copy);
    if (outgoing?.node !== node) return;
    if (step === outgoing.step) outgoing.loaded();
    if (step === refusedStep) {
      outgoing.cancel.abort(new MycnetError("conflict", "the copy has changed"));
    }
  }

  /** True while the shard loads a snapshot. */
  isLoading(shard: Shard): boolean {
    return this.#incoming.has(shard);
  }

  /** Forgets a transfer to this node, whose state is about to be replaced. */
  forget(shard: Shard): void {
    this.#incoming.delete(shard);
  }

  /** Handles a step of a transfer to this node. */
  async handleSnapshot(shard: Shard, node: string, message: ShardSnapshot): Promise<void> {
    const { copy, step, chunk } = message;
    if (message.epoch < shard.copy.epoch) {
      return this.#owner.send(node, shard.copy.rejectOldEpoch());
    }
    const isFirst = step === 0 || step === emptyStep;
    const isLast = step > 0 && chunk.length === 0;
    // A transfer may replace only the copy that the primary saw. That copy may have changed since,
    // as when this node too has tried to create the shard.
    if (isFirst && message.replaces === shard.copy.id) this.#incoming.set(shard, { copy, step });
    const incoming = this.#incoming.get(shard);
    const confirmation = { kind: "loaded", shard: shard.number, copy, step } as const;
    if (incoming?.copy !== copy) {
      return this.#owner.send(node, { ...confirmation, step: refusedStep });
    }
    // Any other step than the expected one is a duplicate, or follows a lost one.
    if (incoming.step !== step) return;
    incoming.step++;
    // Another transfer may start during any wait below, and then this one must have no effect.
    const isCurrent = () => this.#incoming.get(shard) === incoming;
    try {
      if (isFirst) {
        shard.copy.promise(message.epoch);
        await shard.discard();
      } else if (chunk.length > 0) {
        await shard.load(chunk);
      }
      if (isLast && isCurrent()) {
        const { lineage, sequence, sequenceEpoch: epoch } = message;
        await shard.install({ id: copy, lineage, sequence, epoch }, isCurrent);
      }
      if (!isCurrent()) return;
      if (isLast) this.#incoming.delete(shard);
      this.#owner.send(node, confirmation);
    } catch (error) {
      if (isCurrent()) this.#incoming.delete(shard);
      const fields = { log: this.#owner.name, shard: shard.number, ...errorFields(error) };
      this.#log.say("warn", "Could not load the snapshot of a shard.", fields);
    }
  }

  /** A shard that cannot answer without the copy does not wait for the snapshots of other logs. */
  #mayStart(shard: Shard, node: string): boolean {
    if (this.#hasMaxTransfers) return false;
    return shard.needsCopy || this.#owner.windows.to(node).admitsSnapshot(this.#wakeWaiting);
  }

  /** Schedules placement steps for some waiting shards, which then try to `start` again. */
  readonly #wakeWaiting = (): void => {
    for (const next of this.#waiting.values().take(maxTransfers)) {
      this.#waiting.delete(next);
      this.#owner.planLater(next);
    }
  };

  get #hasMaxTransfers(): boolean {
    let transfers = 0;
    for (const { step } of this.#outgoing.values()) if (step < emptyStep) transfers++;
    return transfers >= maxTransfers;
  }

  /** Runs one transfer. After a failure, placement starts another. */
  async #runTransfer(shard: Shard, node: string, firstStep: number): Promise<void> {
    const { host, name, windows } = this.#owner;
    const leader = shard.leader!;
    const copy = randomId(host);
    const outgoing = newTransfer(shard, node, copy, firstStep);
    const { follower, signal } = outgoing;
    const isEmpty = firstStep === emptyStep;
    this.#outgoing.set(copy, outgoing);
    shard.snapshots.set(node, shard.applied);
    try {
      using _counted = isEmpty ? undefined : windows.to(node).countSnapshot();
      const { sequence } = await (isEmpty ? this.#sendEmpty(outgoing) : this.#sendState(outgoing));
      this.#failures.delete(follower);
      leader.handleInstalled(node, copy, sequence);
      // After an empty state, the follower's next acknowledgement triggers placement.
      if (!isEmpty) this.#owner.planLater(shard);
    } catch (error) {
      if (!signal.aborted) {
        this.#noteFailure(follower, shard.snapshotBytes.get(follower) ?? 0);
        const fields = { log: name, shard: shard.number, node, ...errorFields(error) };
        this.#log.say("warn", "Could not copy a shard to another node; retrying.", fields);
        await host.sleep(retryMs, signal).catch(() => {});
      }
      leader.resend(node);
      this.#owner.planLater(shard);
    } finally {
      this.#outgoing.delete(copy);
      if (shard.leader === leader) shard.snapshots.delete(node);
      this.#owner.flushLater(shard);
      this.#wakeWaiting();
    }
  }

  #noteFailure(follower: FollowerProgress, sentBytes: number): void {
    const failures = this.#failures.get(follower) ?? { count: 0, sentBytes };
    failures.count++;
    failures.sentBytes = Math.max(failures.sentBytes, sentBytes);
    this.#failures.set(follower, failures);
  }

  async #sendEmpty(outgoing: Outgoing): Promise<Position> {
    const { applied, copy: { log } } = outgoing.shard;
    const position = { sequence: applied, sequenceEpoch: log.epochAt(applied)! };
    await this.#sendStep(outgoing, noChunk, position);
    return position;
  }

  /** Has the receiver discard its old copy, load each chunk, and install the new copy. */
  async #sendState(outgoing: Outgoing): Promise<Position> {
    const { shard, node, signal } = outgoing;
    const { log } = shard.copy;
    let position: Position = { sequence: 0, sequenceEpoch: 0 };
    await this.#sendStep(outgoing, noChunk, position);
    // The state calls this whenever its snapshot has caught up with the entries applied so far.
    const markPosition = (): void => {
      signal.throwIfAborted();
      position = { sequence: shard.applied, sequenceEpoch: log.epochAt(shard.applied)! };
      shard.snapshots.set(node, position.sequence);
    };
    markPosition();
    for await (const chunk of shard.state.snapshot(markPosition)) {
      if (chunk.length > logLimits.entryBytes) {
        const message = `a chunk is ${chunk.length} bytes; the limit is ${logLimits.entryBytes}`;
        throw new MycnetError("too_large", message);
      }
      const areLaterEntriesGone = log.base > position.sequence;
      if (areLaterEntriesGone) {
        throw new MycnetError("overloaded", "the shard changes faster than it can be copied");
      }
      if (chunk.length > 0) await this.#sendStep(outgoing, chunk, position);
    }
    await this.#sendStep(outgoing, noChunk, position);
    return position;
  }

  /** Sends the next step once the receiver's window has room, and waits for its confirmation. */
  async #sendStep(outgoing: Outgoing, chunk: Uint8Array, position: Position): Promise<void> {
    const { host, windows } = this.#owner;
    const { shard, node, follower, header, signal } = outgoing;
    const hasData = chunk.length > 0;
    using grant = hasData ? await windows.to(node).take(chunk.length, signal) : undefined;
    signal.throwIfAborted();
    outgoing.sentBytes += chunk.length;
    shard.snapshotBytes.set(follower, outgoing.sentBytes);
    const loaded = new Promise<void>((resolve) => outgoing.loaded = resolve);
    const message = { ...header, step: outgoing.step, ...position, chunk };
    if (hasData) this.#owner.sendChunk(node, message);
    else this.#owner.send(node, message);
    await raceTimeout(host, stepMs, orAborted(loaded, signal), () => {
      throw new MycnetError("timeout", `no confirmation within ${stepMs / 1000} s`);
    });
    grant?.confirm();
    outgoing.step++;
  }
}

function newTransfer(shard: Shard, node: string, copy: number, step: number): Outgoing {
  const leader = shard.leader!;
  const follower = leader.progressOf(node)!;
  const header = {
    kind: "snapshot",
    shard: shard.number,
    epoch: leader.epoch,
    lineage: shard.copy.lineage,
    replaces: follower.copy ?? 0,
    copy,
  } as const;
  const cancel = new AbortController();
  const signal = AbortSignal.any([cancel.signal, shard.term!.signal]);
  return { shard, node, follower, header, cancel, signal, step, sentBytes: 0, loaded() {} };
}
