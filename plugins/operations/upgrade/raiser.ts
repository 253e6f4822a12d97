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
import { type BlockerDependencies, describeBlockers, findBlockers } from "./blockers.ts";
import { readFormat, writeFormat } from "./record.ts";

const retries = { initial: 200, cap: 2000, least: 0.5 };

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
    const waiting = `the cluster's format cannot be raised from ${format} to ${oldestFormat}`;
    const blockers = (await findBlockers(this.#dependencies))
      .filter(({ release }) => release !== undefined && release < oldestFormat);
    if (blockers.length > 0) {
      this.problem = `${waiting}: ${describeBlockers(blockers)}; upgrade or stop those nodes`;
      return false;
    }
    try {
      const isRaised = await writeFormat(this.#dependencies, oldestFormat, revision);
      if (isRaised) {
        this.#host.log.info("Raised the cluster's format.", { from: format, to: oldestFormat });
      }
      return isRaised;
    } catch (error) {
      // Raft takes this record only from full nodes.
      const isRefused = codeOf(error) === "permission_denied";
      this.problem = isRefused
        ? `${waiting} by this node; upgrade a full node, or run \`mycnet rolling-restart\``
        : undefined;
      throw error;
    }
  }
}
