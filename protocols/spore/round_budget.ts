/**
 * Limits the work that other nodes can cause during one gossip round.
 *
 * Limits are per node id, so reconnecting does not reset them. An honest peer may hold thousands of
 * spores that fail validation here, because it has not heard of a removal or trusts another root
 * CA. So a failing signer is skipped first, and a peer only after very many failures. A valid spore
 * costs every node, regardless of who relays it, so rewrites are charged to its origin.
 */
import { type Spore, sporeBytes } from "./record.ts";

/** The failed validations allowed per peer: for one origin and kind, and in total. */
const maxFailures = { ofSigner: 3, ofPeer: 200 };
/**
 * The bytes per round with which an origin may overwrite its own spores of one kind from that
 * round: about 3000 small spores, or 60 of the largest.
 */
const rewriteBytes = 4 * 1024 * 1024;

/** Limits the work that each peer and signer can cause during one gossip round. */
export class RoundBudget {
  readonly #examined = new Map<string, number>();
  readonly #failed = new Map<string, number>();
  readonly #rewritten = new Map<string, number>();
  readonly #written = new Set<string>();

  /** Counts spores examined for a peer. Returns the total in this round. */
  looked(peer: string, looks: number): number {
    return tally(this.#examined, peer, looks);
  }

  /** Records that a spore from a peer failed validation. */
  failed(peer: string, spore: Spore): void {
    tally(this.#failed, peer);
    tally(this.#failed, `${peer} ${signerOf(spore)}`);
  }

  /**
   * True if a peer's spore may be validated. Failures of other signers never block its own spores.
   */
  mayCheck(peer: string, spore: Spore): boolean {
    return (this.#failed.get(`${peer} ${signerOf(spore)}`) ?? 0) < maxFailures.ofSigner &&
      (spore.origin === peer || (this.#failed.get(peer) ?? 0) < maxFailures.ofPeer);
  }

  /** Records a merged spore. */
  merged(spore: Spore): void {
    const name = `${spore.origin} ${spore.key}`;
    if (this.#written.has(name)) tally(this.#rewritten, signerOf(spore), sporeBytes(spore));
    else this.#written.add(name);
  }

  /** True if a spore must wait for the next round. */
  mustWait(spore: Spore): boolean {
    return (this.#rewritten.get(signerOf(spore)) ?? 0) >= rewriteBytes &&
      this.#written.has(`${spore.origin} ${spore.key}`);
  }
}

const signerOf = ({ origin, kind }: Spore) => `${origin} ${kind}`;

/** Adds to a counter and returns its new value. */
export function tally(counts: Map<string, number>, name: string, more = 1): number {
  const count = (counts.get(name) ?? 0) + more;
  counts.set(name, count);
  return count;
}
