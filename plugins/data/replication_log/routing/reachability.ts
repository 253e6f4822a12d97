/** Notices on a caller that all hosts of a log are down, since none of them is left to report it. */
import type { Host } from "../../../../core/mod.ts";
import type { HostLinks } from "../hosts/host_links.ts";
import type { LogRecords } from "../records/records.ts";

const checkMs = 5000;
/** The number of checks in a row without a link, after which a log counts as unreachable. */
const maxMisses = 3;
/** The hosts of one log that a check dials. */
const maxDials = 3;

/** Checks that this node has a link to some host of each log that it only calls. */
export class Reachability implements Disposable {
  readonly #host: Host;
  readonly #links: HostLinks;
  readonly #isHosted: (name: string) => boolean;
  /** For each log, the number of checks in a row that found no link to a host. */
  readonly #misses = new Map<LogRecords, number>();
  #timer: Disposable | undefined;

  constructor(host: Host, links: HostLinks, isHosted: (name: string) => boolean) {
    this.#host = host;
    this.#links = links;
    this.#isHosted = isHosted;
  }

  /** The logs of which no host can be reached. */
  get unreachable(): LogRecords[] {
    return [...this.#misses].filter(([it, misses]) => misses >= maxMisses && this.#isCutOff(it))
      .map(([it]) => it);
  }

  /** Includes a log in the checks. */
  follow(records: LogRecords): void {
    this.#misses.set(records, 0);
    this.#timer ??= this.#host.every(checkMs, () => this.#check());
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  #isCutOff({ name, hosts }: LogRecords): boolean {
    return !this.#isHosted(name) && hosts.length > 0 &&
      !hosts.some(({ node }) => this.#links.isLinked(node));
  }

  #check(): void {
    for (const [records, misses] of this.#misses) {
      const isCutOff = this.#isCutOff(records);
      this.#misses.set(records, isCutOff ? misses + 1 : 0);
      if (!isCutOff) continue;
      const { hosts } = records;
      // One dial usually suffices. Later checks try several hosts, in rotation.
      const dials = Math.min(misses === 0 ? 1 : maxDials, hosts.length);
      for (let at = 0; at < dials; at++) {
        this.#links.dial(hosts[(misses * maxDials + at) % hosts.length].node);
      }
    }
  }
}
