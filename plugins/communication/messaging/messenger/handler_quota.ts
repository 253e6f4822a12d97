/**
 * Bounds the messages that are in their handlers, so that a stuck handler harms only its own name.
 *
 * The slots are shared fairly among senders, and also among names. One sender's messages of one
 * name may take half of what is left to that sender, and half of what is left to that name. The
 * runtime's messages have a separate quota, which no application can fill.
 */
import { fairShare, FairShareQuota } from "../../../../core/mod.ts";
import { isRuntimeMessage } from "../../../shared/network/runtime_traffic.ts";

/** The slots of each quota. A lone sender of a lone name gets a quarter of them. */
const maxSlots = 40_000;
/** The minimum number of names before idle ones are swept. */
const minSweepSize = 64;

/** The slots that the handler of one name holds. */
interface NameSlots {
  /** The quota of all the application's names, or of all the runtime's, by sender. */
  readonly shared: FairShareQuota;
  /** This name's part of that quota, by sender. */
  readonly own: FairShareQuota;
}

/** The slots of the running handlers of one node. */
export class HandlerQuota {
  readonly #application = new FairShareQuota(maxSlots);
  readonly #runtime = new FairShareQuota(maxSlots);
  readonly #names = new Map<string, NameSlots>();
  #sweepAt = minSweepSize;

  /** Takes slots for a message, if that leaves other senders and other names their share. */
  take(sender: string, name: string, slots: number): boolean {
    const named = this.#names.get(name) ?? this.#add(name);
    const isPlentyFree = named.shared.total + slots <= maxSlots / 4;
    if (!isPlentyFree && !fits(named, sender, slots)) return false;
    named.shared.hold(sender, slots);
    named.own.hold(sender, slots);
    return true;
  }

  /** Releases the slots that `take` has granted. */
  give(sender: string, name: string, slots: number): void {
    const { shared, own } = this.#names.get(name)!;
    shared.give(sender, slots);
    own.give(sender, slots);
  }

  #add(name: string): NameSlots {
    if (this.#names.size >= this.#sweepAt) this.#sweep();
    const shared = isRuntimeMessage(name) ? this.#runtime : this.#application;
    const own: FairShareQuota = new FairShareQuota(() =>
      fairShare(maxSlots, shared.total - own.total)
    );
    const named = { shared, own };
    this.#names.set(name, named);
    return named;
  }

  /** Removes the names that hold nothing. */
  #sweep(): void {
    for (const [name, { own }] of this.#names) if (own.total === 0) this.#names.delete(name);
    this.#sweepAt = Math.max(minSweepSize, 2 * this.#names.size);
  }
}

function fits({ shared, own }: NameSlots, sender: string, slots: number): boolean {
  if (!shared.fits(sender, slots) || !own.fits(sender, slots)) return false;
  const ofName = own.of(sender);
  if (ofName === 0) return true;
  const ofSender = shared.of(sender);
  const senderShare = fairShare(maxSlots, shared.total - ofSender);
  return ofName + slots <= fairShare(senderShare, ofSender - ofName);
}
