/**
 * Finds the hosts whose copies hold up a primary's commits, whatever the cause.
 *
 * Copies are compared on the same entry, so neither a large entry nor a load on all hosts singles one
 * out. A host's score rises only while it is late for most entries.
 */
import type { ShardHost } from "@mycnet/protocols/replication";
import { sharesMachine } from "../placement/machines.ts";

/** A shorter delay is never worth the loss of a copy, in ms. */
const minLateMs = 100;
/** How many times as long as the slowest of its peers a late copy takes. */
const lateFactor = 4;
/** The score at which a host is slow. A late entry adds 1 to 3, and a timely one subtracts 1. */
const slowScore = 16;

/** How long one copy took to store an entry, as its primary saw it. */
export interface CopyDelay {
  readonly host: ShardHost;
  readonly delayMs: number;
  /** The round-trip time to the host now; 0 for the primary. */
  readonly roundTripMs: number;
}

interface History {
  score: number;
  /** The lowest round-trip time so far. The current one would excuse a slow CPU or network card. */
  distanceMs: number;
}

/** One primary's scores of the hosts of a log. */
export class SlowCopies {
  /** Weak, so that a host's history is forgotten when its registration is replaced. */
  readonly #histories = new WeakMap<ShardHost, History>();
  /** Rises while all backups are late, compared with the primary alone. */
  #backupsScore = 0;

  /** True if the primary's own network may be slow, which only another primary could tell. */
  get areAllBackupsSlow(): boolean {
    return this.#backupsScore >= slowScore;
  }

  /** Takes a round-trip time into the host's distance. */
  noteRoundTrip(host: ShardHost, roundTripMs: number): void {
    const history = this.#histories.getOrInsert(host, { score: 0, distanceMs: roundTripMs });
    history.distanceMs = Math.min(history.distanceMs, roundTripMs);
  }

  /**
   * Scores the copies of one entry, the primary's first.
   * @returns the nodes that have now proved slow.
   */
  judge(copies: readonly CopyDelay[]): string[] {
    for (const { host, roundTripMs } of copies) this.noteRoundTrip(host, roundTripMs);
    const [primary, ...backups] = copies;
    const areAllLate = backups.length > 1 && backups.every((it) => this.#isLate(it, [primary]));
    const backupsChange = areAllLate ? Math.min(...backups.map(weightOf)) : -1;
    this.#backupsScore = Math.min(slowScore, Math.max(0, this.#backupsScore + backupsChange));
    const slow: string[] = [];
    for (const copy of copies) {
      // The primary alone is no measure: if its own network is slow, every backup looks late.
      const peers = backups.filter((it) => isComparable(primary.host, copy.host, it.host));
      if (peers.length === 0) continue;
      const history = this.#histories.get(copy.host)!;
      if (!sharesMachine(copy.host, primary.host)) peers.push(primary);
      const change = this.#isLate(copy, peers) ? weightOf(copy) : -1;
      history.score = Math.max(0, history.score + change);
      if (history.score < slowScore) continue;
      history.score = 0;
      slow.push(copy.host.node);
    }
    return slow;
  }

  /**
   * A copy is judged by its _excess_: its delay beyond the network distance. For example, a host
   * that is 40 ms away and answers after 200 ms has an excess of 160 ms. It is late unless a peer's
   * excess is above 40 ms. A distant host may also take twice its distance.
   */
  #isLate(copy: CopyDelay, peers: readonly CopyDelay[]): boolean {
    const distanceOf = (it: CopyDelay) => this.#histories.get(it.host)!.distanceMs;
    const excessOf = (it: CopyDelay) => it.delayMs - distanceOf(it);
    const slowestPeerMs = Math.max(...peers.map(excessOf));
    return excessOf(copy) >= Math.max(minLateMs, distanceOf(copy), lateFactor * slowestPeerMs);
  }
}

/** A very slow copy lets few entries commit, so each counts for more. One stall is never enough. */
function weightOf({ delayMs }: CopyDelay): number {
  return Math.min(3, Math.ceil(delayMs / (2 * minLateMs)));
}

/**
 * Nodes on one machine compete for its cores and disks, so one may be fast at another's cost. A copy
 * in another datacenter is compared only with those behind the same WAN link.
 */
function isComparable(primary: ShardHost, judged: ShardHost, peer: ShardHost): boolean {
  if (sharesMachine(judged, peer)) return false;
  return judged.datacenter === primary.datacenter || judged.datacenter === peer.datacenter;
}
