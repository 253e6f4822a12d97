/**
 * Raises a cluster's format to the oldest one that this release works in.
 *
 * A cluster has an older format if its earlier upgrades were never finalized, or after the restore of
 * an old backup. No shard is hosted until it is raised. That rules out only a rollback by two or more
 * releases, so it needs no operator.
 *
 * Only a node that runs such a release now delays it. Waiting for an unreachable one would keep a
 * stopped cluster that has lost a host closed for good. If that node returns, the format fences it.
 */
import { backOff, codeOf, errorFields, type Host, withoutCallContext } from "../../../core/mod.ts";
import { oldestFormat } from "../../shared/node/cluster_format.ts";
import { currentRelease } from "../../shared/node/release.ts";
import { type BlockerDependencies, describeBlockers, findBlockers } from "./blockers.ts";
import { readFormat, writeFormat } from "./record.ts";

const retries = { initial: 200, cap: 2000, least: 0.5 };

const cannotRaise = `the cluster's format cannot be raised to ${oldestFormat}`;
const needsFullNode = `${cannotRaise} by this node; upgrade a full node`;
/** Moving the old nodes to this release one by one would leave the shards without hosts meanwhile. */
const afterSkippedRelease = `to keep serving, first run release ${oldestFormat} on this node and ` +
  `on those; otherwise stop all nodes, and start release ${currentRelease} on each`;

/** Runs the attempts, one at a time. */
export class FormatRaiser {
  /** Why the format is still too old, if an operator has to act. */
  problem: string | undefined;
  readonly #host: Host;
  readonly #dependencies: BlockerDependencies;
  #isRunning = false;

  constructor(host: Host, dependencies: BlockerDependencies) {
    this.#host = host;
    this.#dependencies = dependencies;
  }

  /** Keeps trying until the format is new enough. Does nothing if it is trying already. */
  start(): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    void withoutCallContext(() => this.#run());
  }

  async #run(): Promise<void> {
    const { signal } = this.#dependencies;
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        if (await this.#attempt()) break;
      } catch (error) {
        // Raft takes the record only from full nodes. Its own health reports a lost quorum.
        this.problem = codeOf(error) === "permission_denied" ? needsFullNode : undefined;
        this.#host.log.debug("Could not raise the cluster's format; retrying.", errorFields(error));
      }
      await backOff(this.#host, retries, failures, signal);
    }
    this.problem = undefined;
    this.#isRunning = false;
  }

  /** Returns true if the format is new enough now. */
  async #attempt(): Promise<boolean> {
    const { format, revision } = await readFormat(this.#dependencies);
    if (format >= oldestFormat) return true;
    const blockers = (await findBlockers(this.#dependencies))
      .filter(({ release }) => release !== undefined && release < oldestFormat);
    if (blockers.length > 0) {
      this.problem = `${cannotRaise}: ${describeBlockers(blockers)}; ${afterSkippedRelease}`;
      return false;
    }
    const isRaised = await writeFormat(this.#dependencies, oldestFormat, revision);
    if (isRaised) {
      this.#host.log.info("Raised the cluster's format.", { from: format, to: oldestFormat });
    }
    return isRaised;
  }
}
