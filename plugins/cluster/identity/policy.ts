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
 * A rule with `only` takes the defaults away from the nodes that it matches.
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
import {
  type ActionDetails,
  type ActionKind,
  type Actor,
  type AllowedCaller,
  type AllowRule,
  messageName,
  NodePermissions,
  type PolicyRules,
} from "@mycnet/protocols/policy";
import { hash, X509Certificate } from "node:crypto";
import {
  CallError,
  definePlugin,
  healthSources,
  type Host,
  type Identity,
  identity,
  metricsSources,
  type Plugin,
  type Policy,
  policy,
  policyChanged,
} from "../../../core/mod.ts";
import { tagsOf } from "../../shared/certificates/chain.ts";
import { nodePathsIn } from "../../shared/storage/state_files.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { AuditLog } from "./audit.ts";
import { policyConfig } from "./policy_config.ts";

/** The policy plugin. It is always present. */
const plugin: Plugin<Policy> = definePlugin({
  name: "policy",
  summary:
    "Authorization policy: what other nodes may send to this node and which services they may " +
    "serve.",
  provides: policy,
  needs: { identity },
  config: policyConfig.meta({ "x-remote": [] }),
  setup({ config, needs: { identity }, host, own, contribute, onReconfigure }): Policy {
    const path = identity.dir && nodePathsIn(identity.dir).audit;
    const audit = path === undefined ? undefined : own(new AuditLog(path, host));
    if (audit !== undefined) contribute(auditLogs, audit);
    const node = new NodePolicy(host, config.allow, config.callers, audit);
    node.self = ownActor(identity);
    own(identity.onCredentials(() => node.self = ownActor(identity)));
    onReconfigure((next) => {
      node.change(next.allow, next.callers);
      return true;
    });
    const denials = (...kinds: ActionKind[]) =>
      kinds.reduce((sum, it) => sum + (node.counts[it] ?? 0), 0);
    contribute(metricsSources, {
      category: "communication",
      read: () => ({
        messages_denied: denials("send", "publish", "subscribe", "relay", "hold", "read"),
        offers_denied: denials("serve", "host", "work"),
        calls_denied: denials("call", "gateway", "store", "lock"),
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

/** This node as others see it. Its certificate is parsed only if a rule asks for tags. */
function ownActor({ self: { id, type, metadata = {} }, credentials }: Identity): Actor {
  let tags = credentials === undefined ? metadata : undefined;
  return {
    id,
    type,
    get tags() {
      return tags ??= tagsOf(new X509Certificate(credentials!.certificate));
    },
  };
}

type Callers = NonNullable<PolicyRules["callers"]>;

/** Maximum log lines per minute. Each distinct denial is logged once a minute. */
const linesPerMinute = 20;

const usualRemedy =
  "Allow it in plugins.policy.allow, on this node and on every node that should accept it.";
const remedies: Readonly<Partial<Record<ActionKind, string>>> = {
  hold: "Allow it with `hold` in plugins.policy.allow, on the full nodes and on every node that " +
    "has a replica.",
  read:
    "Send the request from a full node, or allow it with `read` in plugins.policy.allow on the " +
    "target node.",
  call: "Add the caller to the service's `allow` option or to plugins.policy.callers. A confined " +
    "node also needs `call` in plugins.policy.allow.",
};

/** The rule-based implementation of {@linkcode Policy}. */
export class NodePolicy implements Policy {
  revision = 0;
  digest: string | undefined;
  /** This node, with its tags. */
  self: Actor | undefined;
  /** Denials since the node started, by action. */
  readonly counts: Partial<Record<ActionKind, number>> = {};
  readonly #host: Pick<Host, "now" | "log" | "emit">;
  readonly #audit: Pick<AuditLog, "note"> | undefined;
  #allow: readonly AllowRule[];
  #callers: Callers;
  /** A link's peer is one object, so its rules are matched once and not for each call. */
  #permissions = new WeakMap<Actor, NodePermissions>();
  /** The awaited answers, each as its sender's id and its name. */
  readonly #answers = new Set<string>();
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
    this.#allow = allow;
    this.#callers = callers;
    this.#audit = audit;
    this.digest = digestOf(allow, callers);
  }

  get rules(): PolicyRules {
    return { allow: this.#allow, callers: this.#callers };
  }

  isConfined(who: Actor): boolean {
    return this.digest !== undefined && this.#permissionsOf(who).isConfined;
  }

  isSelf({ id, type }: Actor): boolean {
    return id === this.self?.id && type === this.self.type;
  }

  isNamed({ id, type, tags = {} }: Actor): boolean {
    return [...this.#allow, ...Object.values(this.#callers).flat()].some((rule) =>
      rule.nodes?.includes(id) && (rule.types?.includes(type) ?? true) &&
      Object.entries(rule.tags ?? {}).every(([name, value]) => tags[name] === value)
    );
  }

  refusal(who: Actor, act: ActionKind, what: string, details?: ActionDetails): string | undefined {
    const { refusal, remedy } = this.#permissionsOf(who).decide(act, what, details);
    if (refusal === undefined || (act === "send" && this.#isAnswer(who, what, details))) return;
    // Resets and health reports carry only one text.
    return remedy === undefined ? refusal : `${refusal}: ${remedy}`;
  }

  check(who: Actor, act: ActionKind, what: string, details?: ActionDetails): string | undefined {
    const reason = this.refusal(who, act, what, details);
    if (reason === undefined) return undefined;
    const subject = this.isConfined(who) ? what : details?.messageClass ?? what;
    this.refused(who, act, subject, reason, remedyFor(who, act, what));
    return reason;
  }

  demand(who: Actor, act: ActionKind, what: string, details?: ActionDetails): void {
    const reason = this.check(who, act, what, details);
    if (reason === undefined) return;
    // A handler's caller would see any other error as `internal`.
    throw new CallError("permission_denied", reason, { remedy: remedyFor(who, act, what) });
  }

  allowAnswer(node: string, name: string): Disposable {
    const answer = `${node} ${name}`;
    this.#answers.add(answer);
    return { [Symbol.dispose]: () => void this.#answers.delete(answer) };
  }

  callers(service: string): readonly AllowedCaller[] | undefined {
    return Object.hasOwn(this.#callers, service) ? this.#callers[service] : undefined;
  }

  refused(
    who: Actor,
    act: ActionKind,
    what: string,
    reason: string,
    remedy: string = remedyFor(who, act, what),
  ): void {
    this.counts[act] = (this.counts[act] ?? 0) + 1;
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
    this.#allow = allow;
    this.#callers = callers;
    this.#permissions = new WeakMap();
    this.digest = digestOf(allow, callers);
    this.revision++;
    this.#host.emit(policyChanged, this);
  }

  #isAnswer({ id }: Actor, type: string, details: ActionDetails = {}): boolean {
    return this.#answers.has(`${id} ${messageName(type, details)}`);
  }

  #permissionsOf(who: Actor): NodePermissions {
    const actor = this.isSelf(who) ? this.self! : who;
    let permissions = this.#permissions.get(actor);
    if (permissions === undefined) {
      permissions = new NodePermissions(this.rules, actor);
      this.#permissions.set(actor, permissions);
    }
    return permissions;
  }
}

function remedyFor({ type }: Actor, act: ActionKind, what: string): string {
  const isClientsRead = type === "hyphae" && act === "read" && what === "sessions";
  if (isClientsRead) return "In a script, call connect({ operator: true }).";
  return remedies[act] ?? usualRemedy;
}

function digestOf(allow: readonly AllowRule[], callers: Callers): string | undefined {
  if (!allow.some((it) => it.only)) return undefined;
  return hash("sha256", canonical({ allow, callers })).slice(0, 16);
}

/** Writes rules so that the order of keys and lists, which decides nothing, does not matter. */
function canonical(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(canonical).sort()}]`;
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  const entries = Object.entries(value).filter(([, it]) => it !== undefined);
  return `{${entries.map(([key, it]) => `${JSON.stringify(key)}:${canonical(it)}`).sort()}}`;
}
