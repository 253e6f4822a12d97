/**
 * Keeps a poison call, whose handler crashes its process, from killing one owner after another.
 *
 * A call becomes a _suspect_ when an attempt ends without an answer. It then counts its _losses_, the
 * processes that ended while they ran it (call_losses.ts). After the second loss it needs a turn that
 * keeps it apart from other suspects (suspect_turns.ts), and after the fourth it is given up.
 */
import type { Failure, PeerLink } from "../../../../core/mod.ts";
import { type Isolation, lossLimits } from "../../../shared/calls/suspects.ts";
import type { Interruptions, Losses } from "./call_losses.ts";
import type { SessionRouter } from "./session_router.ts";
import { SuspectTurn } from "./suspect_turns.ts";

/** The `details` of the error of a call that is given up. */
export const processLost = Object.freeze({ reason: "process_lost" });

/** The interrupted attempts of one call, and its turn. */
export class SuspectCall {
  readonly #router: SessionRouter;
  #interruptions: Interruptions | undefined;
  #turn: SuspectTurn | undefined;

  /** @param inherited the interruptions of the earlier calls of the same transaction. */
  constructor(router: SessionRouter, inherited?: Interruptions) {
    this.#router = router;
    this.#interruptions = inherited;
  }

  /** Undefined while the losses are too few to matter, as for most calls during a failover. */
  get losses(): Losses | undefined {
    const interruptions = this.#interruptions;
    if (interruptions === undefined || interruptions.size < lossLimits.suspect) return undefined;
    return this.#router.losses.lossesOf(interruptions);
  }

  /** Records that an attempt on a link has ended without an answer. */
  addInterruption(link: PeerLink, transaction: string | undefined): void {
    this.#interruptions = this.#router.losses.add(this.#interruptions, link.peer, transaction);
  }

  /** Asks the owner for a turn, unless that was done already. Returns true if it is granted. */
  requestTurn(owner: PeerLink, isolation: Isolation, onGranted: () => void): boolean {
    if (!this.#turn?.isFor(owner, isolation)) {
      this.endTurn();
      this.#turn = new SuspectTurn(owner, this.#router.ownLink!, isolation, onGranted);
    }
    return this.#turn!.isGranted;
  }

  endTurn(): void {
    this.#turn?.[Symbol.dispose]();
    this.#turn = undefined;
  }
}

/** True if a call has too many losses to be tried again, counting the unconfirmed ones. */
export function hasTooManyLosses(losses: Losses | undefined): boolean {
  return losses !== undefined && losses.nodes.length >= lossLimits.setAside;
}

/** True if a call has too many losses even if every unconfirmed one was only a network failure. */
export function hasTooManyConfirmedLosses({ nodes, unconfirmed }: Losses): boolean {
  return nodes.length - unconfirmed.length >= lossLimits.setAside;
}

/** Returns the failure of a call that is given up. */
export function givenUpFailure({ nodes }: Losses): Failure {
  return {
    // Outer calls would retry `unavailable` and `link_lost`.
    code: "internal",
    message: `its process was lost ${nodes.length} times while it ran, so it is not retried`,
    mayHaveRun: true,
    details: processLost,
    remedy: "Find out why the handler ends its process on this input, such as by running " +
      "out of memory. Do not repeat the call until that is fixed.",
  };
}
