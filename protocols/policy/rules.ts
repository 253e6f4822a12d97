/** The rules of a policy, and the nodes that they match. */
import { type MessageClass, messageClasses } from "../frame/types.ts";
import type { NodeType, Principal } from "../identity.ts";

/** The kinds of action on services, messages, memories and views. {@linkcode ActionKind} has all. */
export type Act = "send" | "serve" | "hold" | "read" | "call";

/** A kind of action. An {@linkcode AllowRule} has a list for each. */
export type ActionKind =
  | Act
  | "host"
  | "work"
  | "publish"
  | "subscribe"
  | "relay"
  | "store"
  | "lock"
  | "gateway";

/** A node that acts. */
export interface Actor extends Pick<Principal, "type" | "id"> {
  /** The name of its cluster. No rule asks for it. */
  readonly cluster?: string | undefined;
  /** The tags of its certificate. Undefined: they are unknown, so they can only confine it. */
  readonly tags?: Readonly<Record<string, string>> | undefined;
}

/** What an action concerns besides its name. Null asks whether any value would be allowed. */
export interface ActionDetails {
  /** The method of a call, or `read` or `write` for a store. */
  readonly method?: string | null | undefined;
  /** Other names of the method, by which a rule may grant it. */
  readonly aliases?: readonly string[] | undefined;
  /** The key of a session or store. Undefined: none, or all at once. */
  readonly key?: string | null | undefined;
  /** The parameters of a topic. */
  readonly params?: readonly (string | null)[] | undefined;
  /** The class of a message. */
  readonly messageClass?: string | undefined;
  /** The route of a message: what follows `custom.`, or the slash after another name. */
  readonly route?: string | undefined;
  /** The type whose sessions are read. */
  readonly sessionType?: string | undefined;
  /** True for a store of the latent tier. */
  readonly isLatent?: boolean | undefined;
  /** The callers that the service's program allows. Those of the policy take precedence. */
  readonly allow?: readonly AllowedCaller[] | undefined;
}

/** The views of a node that may contain application data, and so require `read` permission. */
export const privateViews: readonly string[] = ["logs", "config"];

/** Selects the nodes that a rule applies to. All given fields must match. */
export interface Who {
  /** The types of nodes. Absent: all. */
  readonly types?: readonly NodeType[] | undefined;
  /** The ids of nodes. Absent: all. */
  readonly nodes?: readonly string[] | undefined;
}

/** Selects the nodes that may call a service. */
export interface AllowedCaller extends Who {
  /** Required certificate tags and their values. Absent: any. */
  readonly tags?: Readonly<Record<string, string>> | undefined;
  /** The minimum trust level; see {@linkcode trustOf}. Absent: any. */
  readonly minTrust?: number | undefined;
}

const usualTrust = { sclerotia: 100, rhizomorph: 50, hyphae: 10 } as const;

/**
 * Returns a node's trust level, 0 to 100: its certificate's `trust` tag, or 0 if that is invalid.
 * Without the tag it is 100 for a full node, 50 for a worker and 10 for a client.
 */
export function trustOf(type: NodeType, { trust }: Readonly<Record<string, string>> = {}): number {
  if (trust === undefined) return usualTrust[type];
  return /^(100|\d\d?)$/.test(trust) ? Number(trust) : 0;
}

/** A rule that grants permissions. In its lists, `*` is any text and `{id}` is the node's id. */
export interface AllowRule extends Who {
  /** Required certificate tags and their values. Absent: any. */
  readonly tags?: Readonly<Record<string, string>> | undefined;
  /** If true, the workers and clients that it matches have only what rules grant them. */
  readonly only?: boolean | undefined;
  /** Classes or names of messages that they may send. */
  readonly send?: readonly (MessageClass | "*" | `${string}.${string}`)[] | undefined;
  /** Services that they may serve. A node that is not confined may also host and work on these. */
  readonly serve?: readonly string[] | undefined;
  /** Session types, tables, workflows and logs of which they may keep copies. */
  readonly host?: readonly string[] | undefined;
  /** Queues whose jobs they may run. */
  readonly work?: readonly string[] | undefined;
  /** What they may call: `name`, `name/method`, `name:key` or `name/method:key`. */
  readonly call?: readonly string[] | undefined;
  /** Topics to which they may publish, with the parameters in their places. */
  readonly publish?: readonly string[] | undefined;
  /** Topics whose values they may receive. */
  readonly subscribe?: readonly string[] | undefined;
  /** The ids of the nodes that they may reach through a relay. */
  readonly relay?: readonly string[] | undefined;
  /** Stores that they may use: `name`, `name/read` or `name/write`, each with an optional `:key`. */
  readonly store?: readonly string[] | undefined;
  /** Locks, elections and cron jobs that they may use. */
  readonly lock?: readonly string[] | undefined;
  /** Services for which they may name a gateway's user. Clients need it too, confined or not. */
  readonly gateway?: readonly string[] | undefined;
  /** Names of regions and virtual machines that they may open, back, move and end; `*` for all. */
  readonly hold?: readonly string[] | undefined;
  /** Which of the {@linkcode privateViews} they may read, with `*` for all, and `sessions`. */
  readonly read?: readonly string[] | undefined;
}

/** A node's configured policy. */
export interface PolicyRules {
  /** The rules in addition to the defaults. */
  readonly allow: readonly AllowRule[];
  /** The allowed callers, by the name of a service, type or queue. */
  readonly callers?: Readonly<Record<string, readonly AllowedCaller[]>> | undefined;
}

/** The default rules. */
export const usualRules: readonly AllowRule[] = [
  { types: ["sclerotia"], hold: ["*"], read: ["*", "sessions"] },
  { types: ["sclerotia", "rhizomorph"], send: ["*"], serve: ["*"], gateway: ["*"] },
  { types: ["hyphae"], send: ["service", "health", "bulk"] },
];

/** The message classes that rules can name: all except link control messages. */
export const sendClasses: readonly MessageClass[] = (Object.keys(messageClasses) as MessageClass[])
  .filter((it) => it !== "link");

/**
 * Authorizes a call to a service that restricts its callers.
 * @returns the reason for denial, or undefined if it is allowed.
 */
export function callersRefusal(
  allow: readonly AllowedCaller[],
  node: Actor,
  service: string,
): string | undefined {
  const isAllowed = allow.some((rule) =>
    matchesNode(rule, node) && hasTags(node, rule.tags) &&
    (rule.minTrust === undefined || trustOf(node.type, node.tags) >= rule.minTrust)
  );
  if (isAllowed) return undefined;
  return `"${node.id}" (${node.type}) is not allowed to call "${service}" on this node`;
}

/** True if a node has the type and id that a rule asks for. */
export function matchesNode({ types, nodes }: Who, { type, id }: Actor): boolean {
  return (types?.includes(type) ?? true) && (nodes?.includes(id) ?? true);
}

/** True if a node has all the wanted tags. */
export function hasTags(node: Actor, wanted: Actor["tags"] = {}): boolean {
  return Object.entries(wanted).every(([name, value]) => {
    const { tags = {} } = node;
    return Object.hasOwn(tags, name) && tags[name] === value;
  });
}
