/**
 * Reclaims this node's id once the later process that took it is gone.
 *
 * A higher generation wins an id, and members keep it after that process has ended. A backup of
 * this node that runs for a moment would so exclude the node until its restart. An outranked node
 * therefore keeps asking members by push/pull. A member that has the other process alive says so
 * again each time. When several in a row do not, this node raises its generation above the other's.
 */
import { type Host, LazyTimer } from "../../../../core/mod.ts";

/** The pause between two push/pulls, in ms. */
const pauseMs = 3000;
/**
 * This many consecutive answers outlast a refuted suspicion and a quick restart of the other
 * process.
 */
const quietAnswers = 3;

interface ReclaimerDependencies {
  readonly host: Host;
  /** Does a push/pull with one member. Resolves with whether it answered. */
  ask(): Promise<boolean>;
  /** Takes the id back from the process of this generation. */
  reclaim(generation: number): void;
}

/** Watches the process that has outranked this one. Idle until there is one. */
export class Reclaimer implements Disposable {
  readonly #dependencies: ReclaimerDependencies;
  readonly #timer: LazyTimer;
  /** The other process, and the number of answers since it was last reported alive. */
  #rival: { readonly generation: number; quiet: number } | undefined;
  #isAsking = false;

  constructor(dependencies: ReclaimerDependencies) {
    this.#dependencies = dependencies;
    this.#timer = new LazyTimer(dependencies.host, () => void this.#ask());
  }

  /** A member has reported a later process of this node as alive. */
  outranked(generation: number): void {
    this.#rival = { generation: Math.max(generation, this.#rival?.generation ?? 0), quiet: 0 };
    if (!this.#isAsking) this.#timer.by(this.#dependencies.host.now() + pauseMs);
  }

  [Symbol.dispose](): void {
    this.#rival = undefined;
    this.#timer[Symbol.dispose]();
  }

  async #ask(): Promise<void> {
    const { host, ask, reclaim } = this.#dependencies;
    const rival = this.#rival;
    this.#isAsking = true;
    const isAnswered = await ask().catch(() => false);
    this.#isAsking = false;
    if (rival === undefined || this.#rival === undefined) return;
    if (isAnswered && rival === this.#rival && ++rival.quiet === quietAnswers) {
      this.#rival = undefined;
      return reclaim(rival.generation);
    }
    this.#timer.by(host.now() + pauseMs);
  }
}
