/**
 * The registry of message types.
 *
 * A type is 16 bits. The high byte is its class (link control, bulk data, or one of five message
 * categories) and the low byte identifies the type within the class. Numbers are never reassigned.
 * Code refers to types by name, and some names have aliases. `custom.<anything>` is the type
 * `custom` with the rest of the name as its route.
 */

/** The message classes. A type's high byte is its class. */
export const messageClasses = {
  link: 0,
  consensus: 1,
  spore: 2,
  service: 3,
  resource: 4,
  health: 5,
  bulk: 6,
} as const;

/** The name of a class. */
export type MessageClass = keyof typeof messageClasses;

/** The type numbers by name. */
export const messageTypes = {
  "link.hello": 0x0001,
  "link.accept": 0x0002,
  "link.refuse": 0x0003,
  "link.ping": 0x0004,
  "link.pong": 0x0005,
  "link.ack": 0x0006,
  "link.credit": 0x0007,
  "link.reset": 0x0008,
  "link.goodbye": 0x0009,
  "link.fragment": 0x000a,
  "link.join": 0x000b,
  "link.signed": 0x0010,
  "link.propose": 0x0011,
  "link.confirm": 0x0012,
  "link.load": 0x0013,
  "consensus.message": 0x0101,
  "replication.log": 0x0102,
  "transaction.prepare": 0x0103,
  "transaction.commit": 0x0104,
  "transaction.abort": 0x0105,
  "shards.batch": 0x0106,
  "shards.status": 0x0107,
  "spore.exchange": 0x0201,
  "metadata.sync": 0x0202,
  "service.call": 0x0301,
  "query": 0x0302,
  "query.result": 0x0303,
  "service.directory": 0x0304,
  "service.message": 0x0305,
  "certificate.renew": 0x0306,
  "node.removals": 0x0307,
  "node.upkeep": 0x0308,
  "node.members": 0x0309,
  "node.views": 0x0310,
  "sessions.data": 0x0311,
  "topic.feed": 0x0320,
  "custom": 0x03ff,
  "resource.allocation": 0x0401,
  "memory.control": 0x0402,
  "memory.chunk": 0x0403,
  "memory.check": 0x0404,
  "memory.receipt": 0x0405,
  "memory.end": 0x0406,
  "health.report": 0x0501,
  "heartbeat": 0x0502,
  "bulk.data": 0x0601,
  "relay.dial": 0x0602,
  "relay.arrive": 0x0603,
  "relay.reach": 0x0604,
} as const;

/** The name of a registered type. */
export type MessageTypeName = keyof typeof messageTypes;

/** Aliases of registered type names. */
export const messageAliases: Readonly<Record<string, MessageTypeName>> = {
  Consensus: "consensus.message",
  Spore: "spore.exchange",
  Service: "service.message",
  Resource: "resource.allocation",
  Health: "health.report",
  Query: "query",
  QueryResult: "query.result",
  ReplicationLog: "replication.log",
  HeartBeat: "heartbeat",
  MetadataSync: "metadata.sync",
  TransactionPrepare: "transaction.prepare",
  TransactionCommit: "transaction.commit",
  TransactionAbort: "transaction.abort",
  Custom: "custom",
  Heartbeat: "heartbeat",
  QueryRequest: "query",
  QueryResponse: "query.result",
  PrepareTransaction: "transaction.prepare",
  CommitTransaction: "transaction.commit",
};

const customPrefix = "custom.";
const byName = new Map<string, number>([
  ...Object.entries(messageTypes),
  ...Object.entries(messageAliases).map(([alias, name]) => [alias, messageTypes[name]] as const),
]);
const byType = new Map<number, MessageTypeName>(
  Object.entries(messageTypes).map(([name, type]) => [type, name as MessageTypeName]),
);

/** The wire representation of a type name. */
export interface ResolvedType {
  /** The number in the header. */
  readonly type: number;
  /** The route, for names of the form `custom.<route>` or `<name>/<route>`. */
  readonly route?: string;
}

/**
 * Resolves a registered name, an alias, `custom.<route>`, or `<name>/<route>`, which lets several
 * groups share a registered name. Returns undefined for other names.
 */
export function resolveMessageType(name: string): ResolvedType | undefined {
  const type = byName.get(name);
  if (type !== undefined) return { type };
  // A lone surrogate would arrive as U+FFFD, and so at another handler.
  if (!name.isWellFormed()) return undefined;
  if (name.startsWith(customPrefix) && name.length > customPrefix.length) {
    return { type: messageTypes.custom, route: name.slice(customPrefix.length) };
  }
  const slash = name.indexOf("/");
  const shared = byName.get(name.slice(0, slash));
  if (slash < 0 || slash === name.length - 1 || shared === undefined) return undefined;
  return shared === messageTypes.custom
    ? undefined
    : { type: shared, route: name.slice(slash + 1) };
}

/** The name of a type, `0x0a0b` for an unregistered one; with its route as {@linkcode resolveMessageType} reads it. */
export function messageTypeName(type: number, route?: string): string {
  const name = byType.get(type) ?? `0x${type.toString(16).padStart(4, "0")}`;
  if (route === undefined || route === "") return name;
  return type === messageTypes.custom ? customPrefix + route : `${name}/${route}`;
}

/** The class of a type, or undefined for one that this version does not know. */
export function messageClassOf(type: number): MessageClass | undefined {
  return classNames[type >> 8];
}

const classNames = Object.keys(messageClasses) as MessageClass[];

/** The reason an exchange was reset. */
export type ResetCode =
  | "cancelled"
  | "deadline_exceeded"
  | "overloaded"
  | "unhandled"
  | "permission_denied"
  | "too_large"
  | "protocol"
  | "shutting_down"
  | "internal";
