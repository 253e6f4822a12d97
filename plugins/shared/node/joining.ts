/** What membership tells the messenger, beyond its public contract. */
import type { Membership } from "../../../core/mod.ts";

/** The gossip tag of a node whose id does not return once it is replaced. */
export const ephemeralTag = "mycnet.eph";

/** A membership plugin that can tell whether it has met the other members yet. */
export interface JoiningMembership extends Membership {
  /** Returns a promise while a node that has just started is joining. It never rejects. */
  joining?(): Promise<void> | undefined;
}
