/**
 * The times from which a node can tell whether it has missed deletions, and their file.
 *
 * All are wall-clock times in ms. A full node is active while it runs, and another node while it is
 * linked to a full node. A separation is a time in which some full node is out of reach, whichever
 * of the two is off or cut off.
 */
import { encode } from "@mycnet/protocols/codec";
import type { Spore } from "@mycnet/protocols/spore";
import { z } from "zod";
import { type Host, type Store, type Topic, topic } from "../../core/mod.ts";
import { tryDecodeAs } from "../shared/encoding/decoding.ts";
import { deletionMs } from "../shared/stores/latent_tables.ts";

/** The file's name. Without it, a node keeps all its values. */
export const continuityFile = "spores.times";
/** A node that was inactive for longer may have missed a tombstone. A day allows for clock skew. */
const longAbsenceMs = deletionMs.lasting - 86_400_000;
/** The precision of `activeAt`, which limits the writes of an idle node. */
const activeStepMs = 3_600_000;
/** How long old values are still checked after a separation, while other nodes drop theirs. */
const settlingMs = 86_400_000;

/** The `continuousSince` of a table that can be no witness. */
export const neverContinuous = Number.MAX_SAFE_INTEGER;

const timesSchema = z.lazy(() =>
  z.object({
    /** Since then, this table or one that it was filled from has had no long absence. */
    continuousSince: z.number(),
    activeAt: z.number(),
    /** Every full node has been heard from since then. */
    reachedAllAt: z.number(),
    /** Every value here from before then has reached a peer, and no full node was cut off from it. */
    sharedBefore: z.number(),
    /** What `sharedBefore` was at `leftAt`. Later deliveries may not have reached a witness yet. */
    sharedWhenLeft: z.number(),
    /** Every write of this node from before then has reached the cluster. Release 8 omits it. */
    deliveredAt: z.number().optional(),
    /** The start of a long separation, until it has settled. */
    leftAt: z.number().nullable(),
    /** The end of that separation. */
    rejoinedAt: z.number().nullable(),
  })
);
type Times = Readonly<z.infer<typeof timesSchema>>;

/** Emitted when the times should be saved. */
export const continuityChanged: Topic<void> = topic("spores.continuity_changed");

/** True for a value or a tombstone that outlives its writer. */
export function outlivesWriter({ kind, bound }: Spore): boolean {
  return kind === "store" && !bound;
}

/** One node's times. */
export class Continuity {
  readonly #host: Host;
  #times: Times;

  constructor(host: Host) {
    const now = host.wallTime();
    this.#host = host;
    this.#times = {
      continuousSince: now,
      activeAt: now,
      reachedAllAt: now,
      sharedBefore: 0,
      sharedWhenLeft: 0,
      leftAt: null,
      rejoinedAt: null,
    };
  }

  get times(): Times {
    return this.#times;
  }

  change(times: Partial<Times>): void {
    this.#times = { ...this.#times, ...times };
    this.#host.emit(continuityChanged, undefined);
  }

  /** Notices a long absence or separation, be it a stop, a sleep or a lost network. */
  check(isActive: boolean): void {
    const now = this.#host.wallTime();
    const { activeAt, reachedAllAt, leftAt, sharedBefore: sharedWhenLeft } = this.#times;
    if (this.isLongAgo(activeAt)) this.#times = { ...this.#times, continuousSince: now };
    if (this.isLongAgo(reachedAllAt) && leftAt !== reachedAllAt) {
      this.#times = { ...this.#times, leftAt: reachedAllAt, sharedWhenLeft, rejoinedAt: null };
    }
    if (isActive && Math.abs(now - activeAt) >= activeStepMs) this.change({ activeAt: now });
  }

  /** True for a time from which a tombstone may have expired by now. */
  isLongAgo(time: number): boolean {
    return this.#host.wallTime() - time > longAbsenceMs;
  }

  /** Notes that every full node has been heard from since a time. It is saved with `activeAt`. */
  noteReachedAll(reachedAllAt: number): void {
    this.check(false);
    this.#times = { ...this.#times, reachedAllAt };
    const { leftAt, rejoinedAt } = this.#times;
    if (leftAt === null) return;
    if (rejoinedAt === null) this.change({ rejoinedAt: reachedAllAt });
    else if (reachedAllAt - rejoinedAt > settlingMs) {
      this.change({ leftAt: null, rejoinedAt: null });
    }
  }

  /** Notes that the cluster has every value from before a time. */
  noteShared(before: number): void {
    if (before <= this.#times.sharedBefore) return;
    this.check(false);
    this.change({ sharedBefore: before, activeAt: this.#host.wallTime() });
  }

  /** True if a write of this node is known to have reached the cluster. */
  isDelivered({ clock }: Spore): boolean {
    const { deliveredAt, sharedBefore } = this.#times;
    return clock / 1000 < (deliveredAt ?? sharedBefore);
  }

  /** True if every full node has been heard from since a write. */
  hasReachedAllSince({ clock }: Spore): boolean {
    return clock / 1000 < this.#times.reachedAllAt;
  }

  /** A value that arrives late, or after the clock was set back, must not pass for a shared one. */
  noteWritten(spore: Spore): void {
    const writtenAt = spore.clock / 1000;
    const { sharedBefore, sharedWhenLeft } = this.#times;
    if (!outlivesWriter(spore)) return;
    if (this.isDelivered(spore)) this.change({ deliveredAt: writtenAt });
    if (writtenAt >= sharedBefore) return;
    this.change({ sharedBefore: writtenAt, sharedWhenLeft: Math.min(sharedWhenLeft, writtenAt) });
  }

  /** True for a value that may have been deleted during a long separation. */
  mayBeDeleted(spore: Spore): boolean {
    const { leftAt, sharedWhenLeft } = this.#times;
    if (leftAt === null || !outlivesWriter(spore) || spore.body.length === 0) return false;
    return spore.clock / 1000 < sharedWhenLeft;
  }

  /** True if a table that is continuous since that time has seen all of the long separation. */
  isWitness(continuousSince: number): boolean {
    const { leftAt } = this.#times;
    return leftAt !== null && continuousSince <= leftAt;
  }

  async load(store: Store): Promise<void> {
    const bytes = await store.read(continuityFile);
    this.#times = (bytes && tryDecodeAs(timesSchema, bytes)) ?? this.#times;
    this.check(false);
  }

  encode(): Uint8Array {
    return encode(this.#times);
  }
}
