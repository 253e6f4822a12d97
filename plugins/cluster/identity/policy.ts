/**
 * The `policy` plugin: authorizes what other nodes may send to this node and serve to it.
 *
 * By default a hyphae may call services and send application messages, but its own services are not
 * called. Further permissions are configured on each node that should accept them:
 *
 * ```json
 * "policy": { "allow": [{ "nodes": ["camera-1"], "serve": ["camera"] }] }
 * ```
 *
 * A service's allowed callers are set in its program, or here, which takes precedence:
 *
 * ```json
 * "policy": { "callers": { "bank": [{ "types": ["rhizomorph"], "tags": { "role": "teller" } }] } }
 * ```
 *
 * Configuration changes apply without a restart. A denial is counted, logged at a bounded rate and
 * written to the audit log (audit.ts). It never reaches a handler.
 */
import { isNodeId, nodeTypes, type Principal } from "@mycnet/protocols/identity";
import {
  type Act,
  type AllowedCaller,
  type AllowRule,
  privateViews,
  refusalOf,
  sendClasses,
  usualRules,
} from "@mycnet/protocols/policy";
import { z } from "zod";
import {
  boundedInt,
  definePlugin,
  healthSources,
  type Host,
  identity,
  metricsSources,
  MycnetError,
  nonEmptyString,
  type Plugin,
  type Policy,
  policy,
  policyChanged,
  serviceName,
  stringUpTo,
} from "../../../core/mod.ts";
import { nodePathsIn } from "../../shared/storage/state_files.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { AuditLog } from "./audit.ts";

const maxItems = 1000;
const any = z.literal("*");
const nodeId = z.string().refine(isNodeId, "must be 1 to 63 characters from a-z 0-9 . _ -");
const types = z.array(z.enum(nodeTypes as ["sclerotia", "rhizomorph", "hyphae"])).min(1).optional()
  .describe("The node types that the rule applies to. Default: all.");
const nodes = z.array(nodeId).min(1).max(maxItems).optional()
  .describe("The node ids that the rule applies to. Default: all.");

const rule = z.lazy(() =>
  z.strictObject({
    types,
    nodes,
    send: z.array(z.union([any, z.enum(sendClasses as [typeof sendClasses[number]])])).optional()
      .describe("Message classes that matching nodes may send to this node; * for all."),
    serve: z.array(z.union([any, z.string().regex(serviceName)])).max(maxItems).optional()
      .describe("Services that matching nodes may serve to this node; * for all."),
    hold: z.array(nonEmptyString(200)).max(maxItems).optional()
      .describe(
        "Regions and virtual machines that matching nodes may open, back up, move and remove; * " +
          "for all.",
      ),
    read: z.array(z.enum(["*", ...privateViews, "sessions"])).optional()
      .describe(
        "What matching nodes may read on this node: logs, config (* for both), or sessions.",
      ),
  })
);

const caller = z.lazy(() =>
  z.strictObject({
    types,
    nodes,
    tags: z.record(nonEmptyString(63), stringUpTo(255)).optional()
      .describe(
        "Tags and values that the caller's certificate must have. See `mycnet invite --tag`.",
      ),
    minTrust: boundedInt(0, 100).optional()
      .describe(
        "The caller's minimum trust level: its `trust` tag, or else 100, 50 or 10 by node type.",
      ),
  })
);

/** The schema of `plugins.policy`. */
export const policyConfig = z.strictObject({
  allow: z.array(rule).max(maxItems).default([])
    .describe(
      "Permissions granted to other nodes in addition to the defaults. By default, hyphae may " +
        "not serve services.",
    ),
  callers: z.record(z.string().regex(serviceName), z.array(caller).max(maxItems)).default({})
    .describe(
      "The allowed callers of this node's services, by service name. Default: as set by the " +
        "application.",
    ),
});

/** The policy plugin. It is always present. */
const plugin: Plugin<Policy> = definePlugin({
  name: "policy",
  summary:
    "Authorization policy: what other nodes may send to this node and which services they may " +
    "serve.",
  provides: policy,
  needs: { identity },
  config: policyConfig.meta({ "x-remote": [] }),
  setup({ config, needs: { identity: { dir } }, host, own, contribute, onReconfigure }): Policy {
    const path = dir && nodePathsIn(dir).audit;
    const audit = path === undefined ? undefined : own(new AuditLog(path, host));
    if (audit !== undefined) contribute(auditLogs, audit);
    const node = new NodePolicy(host, config.allow, config.callers, audit);
    onReconfigure((next) => {
      node.change(next.allow, next.callers);
      return true;
    });
    contribute(metricsSources, {
      category: "communication",
      read: () => ({
        messages_denied: node.counts.send + node.counts.hold + node.counts.read,
        offers_denied: node.counts.serve,
        calls_denied: node.counts.call,
      }),
    });
    contribute(
      healthSources,
      () =>
        audit?.problem === undefined ? { status: "healthy" } : {
          status: "degraded",
          reason: `the audit log ${path} cannot be written: ${audit.problem}`,
        },
    );
    return node;
  },
});

export default plugin;

type Callers = Readonly<Record<string, readonly AllowedCaller[]>>;

/** Maximum log lines per minute. Each distinct denial is logged once a minute. */
const linesPerMinute = 20;

const allowed =
  "Allow it in plugins.policy.allow, on this node and on every node that should accept it.";
const remedies: Readonly<Record<Act, string>> = {
  send: allowed,
  serve: allowed,
  hold: "Allow it with `hold` in plugins.policy.allow, on the full nodes and on every node that " +
    "has a replica.",
  read:
    "Send the request from a full node, or allow it with `read` in plugins.policy.allow on the " +
    "target node.",
  call: "Add the caller to the service's `allow` option or to plugins.policy.callers.",
};

/** The rule-based implementation of {@linkcode Policy}. */
export class NodePolicy implements Policy {
  revision = 0;
  /** Denials since the node started, by action. */
  readonly counts: Record<Act, number> = { send: 0, serve: 0, hold: 0, read: 0, call: 0 };
  readonly #host: Pick<Host, "now" | "log" | "emit">;
  readonly #audit: Pick<AuditLog, "note"> | undefined;
  #rules: readonly AllowRule[];
  #callers: Callers;
  readonly #logged = new Set<string>();
  #minute = -1;

  /**
   * @param allow Rules in addition to the defaults.
   * @param callers The allowed callers, by service name.
   */
  constructor(
    host: Pick<Host, "now" | "log" | "emit">,
    allow: readonly AllowRule[] = [],
    callers: Callers = {},
    audit?: Pick<AuditLog, "note">,
  ) {
    this.#host = host;
    this.#rules = [...usualRules, ...allow];
    this.#callers = callers;
    this.#audit = audit;
  }

  refusal(who: Principal, act: Exclude<Act, "call">, what: string): string | undefined {
    return refusalOf(this.#rules, who, act, what);
  }

  demand(who: Principal, act: Exclude<Act, "call">, what: string): void {
    const reason = this.refusal(who, act, what);
    if (reason === undefined) return;
    const isClientsRead = who.type === "hyphae" && act === "read" && what === "sessions";
    const remedy = isClientsRead ? "In a script, call connect({ operator: true })." : remedies[act];
    this.refused(who, act, what, reason, remedy);
    throw new MycnetError("permission_denied", reason, { remedy });
  }

  callers(service: string): readonly AllowedCaller[] | undefined {
    return Object.hasOwn(this.#callers, service) ? this.#callers[service] : undefined;
  }

  refused(
    who: Principal,
    act: Act,
    what: string,
    reason: string,
    remedy: string = remedies[act],
  ): void {
    this.counts[act]++;
    this.#audit?.note({ node: who.id, type: who.type, act, what, reason });
    const minute = Math.floor(this.#host.now() / 60_000);
    if (minute !== this.#minute) {
      this.#minute = minute;
      this.#logged.clear();
    }
    const matter = `${who.id} ${act} ${what}`;
    if (this.#logged.size >= linesPerMinute || this.#logged.has(matter)) return;
    this.#logged.add(matter);
    this.#host.log.warn("Policy denied an action.", {
      node: who.id,
      type: who.type,
      act,
      what,
      reason,
      remedy,
    });
  }

  /** Replaces the rules. */
  change(allow: readonly AllowRule[], callers: Callers = {}): void {
    this.#rules = [...usualRules, ...allow];
    this.#callers = callers;
    this.revision++;
    this.#host.emit(policyChanged, this);
  }
}
