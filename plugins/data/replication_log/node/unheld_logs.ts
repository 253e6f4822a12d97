/**
 * Durable logs that this node's program asks to host, although the node has no persistent storage
 * (storage_lack.ts). The node holds no copy of them, and relies on other hosts.
 */
import type { HealthReport, Host, HostedLog } from "../../../../core/mod.ts";
import { unplaced } from "../records/status.ts";
import type { FollowedLogs } from "../routing/followed_logs.ts";

/** The most logs that a health report names. */
const maxReasons = 8;

/** Why a node holds no durable copies. */
export interface StorageLack {
  readonly reason: string;
  readonly remedy: string;
  /** True if the configuration asks for it. Otherwise health reports it as a mistake. */
  readonly isIntended: boolean;
}

interface UnheldLog {
  readonly name: string;
  readonly lack: StorageLack;
}

/** Leaves logs to other hosts, and reports those that have none. */
export class UnheldLogs {
  readonly #host: Host;
  readonly #followed: FollowedLogs;
  readonly #logs = new Set<UnheldLog>();

  constructor(host: Host, followed: FollowedLogs) {
    this.#host = host;
    this.#followed = followed;
  }

  /** Returns a log that is ready once other nodes serve it. */
  add(name: string, lack: StorageLack): HostedLog {
    const routes = this.#followed.routes(name);
    const log = { name, lack };
    this.#logs.add(log);
    this.#host.log.info("Leaving a durable log to the nodes with persistent storage.", {
      log: name,
      reason: lack.reason,
    });
    return {
      primary: () => undefined,
      notReady: () => this.#problemOf(log) ?? unplaced(routes),
      hostingProblem: () => undefined,
      [Symbol.asyncDispose]: () => {
        this.#logs.delete(log);
        return Promise.resolve();
      },
    };
  }

  /** Deploys stay allowed, because the next node of a deploy may be the missing host. */
  health(): HealthReport {
    // An unintended lack is always reported, and an intended one only if no node stores the log.
    const reasons = [...this.#logs].flatMap((log) =>
      log.lack.isIntended ? this.#problemOf(log) ?? [] : describe(log)
    );
    if (reasons.length === 0) return { status: "healthy" };
    const reason = reasons.slice(0, maxReasons).join("; ");
    return { status: "degraded", reason, allowsDeploy: true };
  }

  #problemOf(log: UnheldLog): string | undefined {
    const { hasView, hosts, shards } = this.#followed.routes(log.name);
    const hasNoHost = hasView && hosts.length === 0 && shards === undefined;
    return hasNoHost ? `no node stores "${log.name}": ${describe(log)}` : undefined;
  }
}

function describe({ name, lack }: UnheldLog): string {
  return `this node cannot host "${name}", because ${lack.reason}; ${lack.remedy}`;
}
