/**
 * Decides what one node may do. Every check of the policy ends here. A new method of `Node` or frame
 * type fails tests/simulation/access/operations_test.ts until it is covered there.
 */
import { isShared } from "./frames.ts";
import { compilePattern, type Matcher, patternFor, withPlaceholder } from "./patterns.ts";
import {
  type ActionDetails,
  type ActionKind,
  type Actor,
  type AllowRule,
  callersRefusal,
  hasTags,
  matchesNode,
  type PolicyRules,
  usualRules,
} from "./rules.ts";

/** The answer to one question. */
export interface PolicyDecision {
  /** Why the action is refused. Undefined if it is allowed. */
  readonly refusal?: string | undefined;
  /** The change to the policy that would allow it, if there is one. */
  readonly remedy?: string | undefined;
  /** What decided: `allow[2]`, `callers.bank`, `defaults`, or `fixed` if no rule can change it. */
  readonly rule: string;
}

interface Grant {
  readonly covers: Matcher;
  readonly decision: PolicyDecision;
}

const byDefault: PolicyDecision = { rule: "defaults" };
const noDetails: ActionDetails = {};
const coordination = "mycnet.coordination";
/** Its hosts ask again with the queue's name. */
const queues = "mycnet.queues";
/** Its hosts ask whether the caller may serve the service whose key it claims. */
const claims = "mycnet.claims";
/** What every node may do unless it is confined. */
const openKinds: ReadonlySet<ActionKind> = new Set(
  ["call", "publish", "subscribe", "relay", "store", "lock"] as const,
);
/** The longest name that a refusal repeats. */
const maxShown = 300;

/** The permissions of one node under one policy. Keep it: it compiles each pattern once. */
export class NodePermissions {
  readonly #node: Actor;
  readonly #rules: PolicyRules;
  readonly #defaults: readonly AllowRule[];
  /** The indexes of the rules that match the node. */
  readonly #matching: number[] = [];
  /** The first rule that confines the node. */
  readonly #confinedBy: string | undefined;
  readonly #grants = new Map<ActionKind, readonly Grant[]>();
  readonly #defaultGrants = new Map<ActionKind, readonly Grant[]>();

  /**
   * Finds the rules that apply to a node.
   * @param defaults the rules that a confined node loses.
   */
  constructor(rules: PolicyRules, node: Actor, defaults: readonly AllowRule[] = usualRules) {
    this.#node = node;
    this.#rules = rules;
    this.#defaults = defaults.filter((it) => matchesNode(it, node));
    for (const [at, rule] of rules.allow.entries()) {
      if (!matchesNode(rule, node)) continue;
      const isTagged = hasTags(node, rule.tags);
      if (isTagged) this.#matching.push(at);
      // A node whose tags are unknown may have the rule's, and must not escape it.
      const mayMatch = isTagged || node.tags === undefined;
      if (rule.only && mayMatch && canBeConfined(node)) this.#confinedBy ??= `allow[${at}]`;
    }
  }

  /** True if the node has only what rules grant it. */
  get isConfined(): boolean {
    return this.#confinedBy !== undefined;
  }

  /**
   * Decides whether the node may perform an action.
   * @param name a message's type or class, or the name of a service, type, queue, topic, store, lock,
   * memory or view, or the id of the node at the other end of a relay.
   */
  decide(kind: ActionKind, name: string, details: ActionDetails = noDetails): PolicyDecision {
    const objection = this.#fixedRefusal(kind, name) ?? this.#callersRefusal(kind, name, details);
    if (objection !== undefined) return objection;
    const granted = this.#confinedBy === undefined
      ? this.#openGrant(kind, name, details)
      : this.#confinedGrant(kind, name, details);
    if (granted === undefined) return this.#refuse(kind, name, details);
    // Listings and queries reach the same records as calls do, but of all keys.
    const listed = this.isConfined && kind === "read" ? details.sessionType : undefined;
    return listed === undefined ? granted : this.decide("call", listed, { method: "list" });
  }

  #fixedRefusal(kind: ActionKind, name: string): PolicyDecision | undefined {
    const { id, type } = this.#node;
    // A member of the Raft group can grant any lock and forge any value.
    if ((kind === "serve" || kind === "host") && name === coordination && type !== "sclerotia") {
      const refusal = `"${id}" is a ${type}, and only full nodes take part in consensus`;
      return { refusal, rule: "fixed" };
    }
    if (type === "hyphae" && (kind === "hold" || kind === "read")) {
      const refusal = `"${id}" is a hyphae, and no rule can allow a client to ${kind} "${name}"`;
      if (kind !== "read" || name !== "sessions") return { refusal, rule: "fixed" };
      const remedy = "query in a service, or in a script use connect({ operator: true })";
      return { refusal, remedy, rule: "fixed" };
    }
    return undefined;
  }

  #callersRefusal(
    kind: ActionKind,
    name: string,
    { allow, isLatent }: ActionDetails,
  ): PolicyDecision | undefined {
    const isCoordinated = kind === "lock" || (kind === "store" && !isLatent);
    if (kind !== "call" && !isCoordinated) return undefined;
    const service = isCoordinated ? coordination : name;
    const { callers } = this.#rules;
    const isListed = callers !== undefined && Object.hasOwn(callers, service);
    const allowed = isListed ? callers[service] : allow;
    const reason = allowed && callersRefusal(allowed, this.#node, service);
    if (reason === undefined) return undefined;
    const rule = isListed ? `callers.${service}` : "the service's allow option";
    const place = isListed ? `plugins.policy.${rule}` : rule;
    return { refusal: reason, remedy: `add { "nodes": ["${this.#node.id}"] } to ${place}`, rule };
  }

  #openGrant(kind: ActionKind, name: string, details: ActionDetails): PolicyDecision | undefined {
    if (openKinds.has(kind)) return byDefault;
    const granted = this.#defaultGrant(kind, name, details) ?? this.#grant(kind, name, details);
    if (granted !== undefined || (kind !== "host" && kind !== "work")) return granted;
    return this.#openGrant("serve", name, details);
  }

  #confinedGrant(
    kind: ActionKind,
    name: string,
    details: ActionDetails,
  ): PolicyDecision | undefined {
    if (kind === "send" && isShared(name, details.route)) {
      return this.#openGrant(kind, name, details);
    }
    const granted = this.#grant(kind, name, details);
    if (granted !== undefined || kind !== "call") return granted;
    // A host has copies of all records, and calls the other hosts.
    return name === queues || name === claims ? byDefault : this.#grant("host", name, details);
  }

  #grant(kind: ActionKind, name: string, details: ActionDetails): PolicyDecision | undefined {
    let grants = this.#grants.get(kind);
    if (grants === undefined) {
      grants = this.#matching.flatMap((at) =>
        this.#compile(this.#rules.allow[at]!, kind, { rule: `allow[${at}]` })
      );
      this.#grants.set(kind, grants);
    }
    return firstGrant(grants, name, details);
  }

  #defaultGrant(
    kind: ActionKind,
    name: string,
    details: ActionDetails,
  ): PolicyDecision | undefined {
    let grants = this.#defaultGrants.get(kind);
    if (grants === undefined) {
      grants = this.#defaults.flatMap((rule) => this.#compile(rule, kind, byDefault));
      this.#defaultGrants.set(kind, grants);
    }
    return firstGrant(grants, name, details);
  }

  #compile(rule: AllowRule, kind: ActionKind, decision: PolicyDecision): Grant[] {
    const patterns: readonly string[] = rule[kind] ?? [];
    return patterns.map((it) => ({ covers: compilePattern(kind, it, this.#node.id), decision }));
  }

  #refuse(kind: ActionKind, name: string, details: ActionDetails): PolicyDecision {
    const { id, type } = this.#node;
    const rule = this.#confinedBy;
    if (rule === undefined || (kind === "send" && isShared(name, details.route))) {
      const what = details.messageClass ?? name;
      const verb = kind === "send" ? "send messages of the class" : verbs[kind];
      return {
        refusal:
          `"${id}" is a ${type}, which may not ${verb} "${what}" unless this node's policy allows it`,
        remedy: `add { "nodes": ["${id}"], "${kind}": ["${what}"] } to plugins.policy.allow`,
        rule: "defaults",
      };
    }
    const pattern = patternFor(kind, name, details).slice(0, maxShown);
    const entry = withPlaceholder(pattern, id);
    // A request about several keys may be refused before those are known.
    const lacksKey = kind === "call" && details.key === null;
    const scope = lacksKey ? "; it covers all keys, unless you end it with a colon and a key" : "";
    return {
      refusal: `"${id}" is confined by plugins.policy.${rule}, and may not ${verbs[kind]} ` +
        JSON.stringify(pattern),
      remedy: `add "${kind}": [${JSON.stringify(entry)}] to that rule${scope}`,
      rule,
    };
  }
}

const verbs: Readonly<Record<ActionKind, string>> = {
  send: "send",
  serve: "serve",
  host: "host",
  work: "work on the queue",
  call: "call",
  publish: "publish",
  subscribe: "subscribe to",
  relay: "use a relay to reach",
  store: "use the store",
  lock: "use the lock",
  gateway: "name a gateway's user to",
  hold: "hold",
  read: "read",
};

/** Full nodes and operators' scripts have a CA's key, and could give themselves any identity. */
function canBeConfined({ type, tags }: Actor): boolean {
  return type !== "sclerotia" && tags?.["mycnet.operator"] !== "true";
}

function firstGrant(
  grants: readonly Grant[],
  name: string,
  details: ActionDetails,
): PolicyDecision | undefined {
  for (const { covers, decision } of grants) if (covers(name, details)) return decision;
  return undefined;
}
