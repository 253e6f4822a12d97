/**
 * Keeps a client from going back in time.
 *
 * A leader that runs on an old copy of its disk looks healthy, but has lost writes and gives out
 * fencing tokens again. A linearizable read shows it: its revision is below one that the client had
 * seen before it asked. A recovery or a restore starts a group with a new id and higher revisions,
 * and is accepted. A copy from before that has another id too, but lower revisions.
 */
import { restoreFloor } from "@mycnet/protocols/coordination";
import { CallError, type HealthReport, type Host } from "../../../../core/mod.ts";
import type { ReadSource, SeenRevision } from "./service.ts";

/** What to do about a refused leader, as a sentence. */
export const oldLeaderRemedy: string =
  "Stop any node that runs on an old copy of its state folder, and start the original. To go on " +
  "without the lost writes, run `mycnet coordination recover` on a full node.";

/** The newest revision that a client has seen, and the leader that it refuses. */
export class SeenHistory {
  readonly #host: Host;
  readonly #onRefusal: () => void;
  #latest: SeenRevision | undefined;
  /** The leader stays refused when its revision has caught up, since the writes are still lost. */
  #refused: { readonly source: ReadSource; readonly problem: string } | undefined;

  /** @param onRefusal is called when this starts to refuse a leader. */
  constructor(host: Host, onRefusal: () => void) {
    this.#host = host;
    this.#onRefusal = onRefusal;
  }

  /** Undefined before the first read. */
  get latest(): SeenRevision | undefined {
    return this.#latest;
  }

  /** Why the leader is refused, if it is. */
  get problem(): string | undefined {
    return this.#refused?.problem;
  }

  health(): HealthReport {
    if (this.problem === undefined) return { status: "healthy" };
    return { status: "degraded", reason: `${this.problem}. ${oldLeaderRemedy}` };
  }

  /** @throws `unavailable`, which callers retry, while the leader is refused. */
  throwIfRefused(): void {
    if (this.#refused !== undefined) throw new CallError("unavailable", this.#refused.problem);
  }

  /** Notes a committed revision of a group. Only a read changes the group. */
  advance(group: string | undefined, revision: number): void {
    const latest = this.#latest;
    if (latest === undefined || latest.group !== group || revision <= latest.revision) return;
    this.#latest = { group, revision };
  }

  /**
   * Accepts or refuses the answer to a linearizable read.
   * @param before the value of `latest` when the read was sent.
   * @throws `unavailable` if the leader is refused.
   */
  checkRead(before: SeenRevision | undefined, revision: number, source: ReadSource): void {
    if (source.run === this.#refused?.source.run) this.throwIfRefused();
    if (before !== undefined && revision < before.revision && mustExceed(source, before)) {
      this.#refuse(source, revision, before.revision);
      this.throwIfRefused();
    }
    this.#refused = undefined;
    if (source.group === this.#latest?.group) this.advance(source.group, revision);
    else this.#latest = { group: source.group, revision };
  }

  #refuse(source: ReadSource, revision: number, seen: number): void {
    const problem = `the Raft leader has lost acknowledged writes, so this node refuses it: it ` +
      `was at revision ${revision} after this node had seen ${seen}`;
    this.#refused = { source, problem };
    this.#host.log.error("The Raft leader has lost acknowledged writes", {
      revision,
      seen,
      remedy: oldLeaderRemedy,
    });
    this.#onRefusal();
  }
}

/**
 * True if a leader's revision must be at least one that was seen. Only a cluster that has never been
 * recovered may count from the start again, as one in memory does after a restart.
 */
function mustExceed(source: ReadSource, seen: SeenRevision): boolean {
  return source.group === seen.group || seen.revision >= restoreFloor(0);
}
