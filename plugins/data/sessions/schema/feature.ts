/**
 * Registers two things with the shard runtime: the check of stored states against a changed schema
 * (deploy_check.ts), and their migration on command (shard_migration.ts).
 */
import type { HealthReport, Holding } from "../../../../core/mod.ts";
import { SessionType } from "../handlers/session_type.ts";
import type { SessionPrimary } from "../primary/session_runner.ts";
import type { HostedFeature, ShardFeature } from "../../shards/primary/feature.ts";
import { DeployCheck, type DeployCheckDependencies } from "./deploy_check.ts";
import { schemaOf } from "./host_schemas.ts";
import { shardMigration } from "./shard_migration.ts";

/** The checks of a node's session types. */
export class SchemaChecks {
  readonly #node: DeployCheckDependencies;
  readonly #checks = new Set<DeployCheck>();

  constructor(node: DeployCheckDependencies) {
    this.#node = node;
  }

  readonly feature: ShardFeature<SessionPrimary> = {
    name: "schemas",
    host: ({ type }) => type instanceof SessionType ? this.#host(type) : undefined,
    handlers: shardMigration,
    rules: { migrate: { writes: "migrated sessions", hasDryRun: true } },
  };

  /** The checks that a rolling restart waits for. */
  get holdings(): Holding[] {
    return [...this.#checks].flatMap((it) => it.holding ?? []);
  }

  /** Reports states that do not match a changed schema. */
  health(): HealthReport {
    const reason = this.#checks.values().map((it) => it.problem).find(Boolean);
    return reason ? { status: "degraded", reason, blocksDeploy: true } : { status: "healthy" };
  }

  #host(type: SessionType): HostedFeature<SessionPrimary> {
    let check: DeployCheck | undefined;
    return {
      lead: (primary: SessionPrimary) => primary,
      review: () => {
        // Only the application's schemas change, and only a node with copies has states to check.
        const isDue = !type.name.startsWith("mycnet.") && this.#node.log.hosts(type.name);
        if (check !== undefined || !isDue) return;
        check = new DeployCheck(type, this.#node);
        this.#checks.add(check);
      },
      get facts() {
        return { ...schemaOf(type), hasMismatch: check?.hasMismatch ?? false };
      },
      [Symbol.dispose]: () => {
        check?.[Symbol.dispose]();
        this.#checks.delete(check!);
      },
    };
  }
}
