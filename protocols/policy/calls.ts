/**
 * What a method needs of the policy, by the name that programs use. The hosts of the cluster and
 * `mycnet policy check` both ask here, so that they agree.
 */
import type { ActionDetails, ActionKind } from "./rules.ts";

/** The kinds of thing whose methods are called. */
export const calleeKinds: readonly ["service", "session", "table", "workflow", "queue"] = [
  "service",
  "session",
  "table",
  "workflow",
  "queue",
];

/** One of {@linkcode calleeKinds}. */
export type CalleeKind = (typeof calleeKinds)[number];

/** A call, as a program makes it. */
export interface NamedCall {
  /** What is called. */
  readonly kind: CalleeKind;
  /** Its name. */
  readonly name: string;
  /** The method. Undefined asks about all at once. */
  readonly method: string | undefined;
  /** The key of a session or record, or the id of a run or job. See `ActionDetails.key`. */
  readonly key?: string | null | undefined;
}

/** The arguments of `NodePermissions.decide`. */
export type PolicyQuestion = readonly [kind: ActionKind, name: string, details: ActionDetails];

/** How the methods of one kind differ from those of a service. */
interface Methods {
  /** The further names in a rule that grant a method. */
  readonly grantedBy?: Readonly<Record<string, readonly string[]>>;
  /** The methods that send the requests of another one. */
  readonly sentAs?: Readonly<Record<string, string>>;
  /** The methods that are about all keys, so that an entry with a key does not grant them. */
  readonly unkeyed?: readonly string[];
  /** The methods that also need `"read": ["sessions"]`. */
  readonly listings?: readonly string[];
  /** The methods that also need `work` or `host`. */
  readonly managing?: readonly [need: "work" | "host", methods: readonly string[]];
  /** The methods that only full nodes and operators' scripts may use. */
  readonly forOperators?: readonly string[];
}

const manyAtOnce = ["retryMany", "cancelMany", "deleteMany"];
/** `bulk` is the request behind them, which rules may name. */
const grantedByBulk = Object.fromEntries(manyAtOnce.map((it) => [it, ["bulk"]]));
const collection = {
  sentAs: { count: "list", index: "list" },
  unkeyed: ["list"],
  listings: ["list"],
  forOperators: ["updateMany", "deleteMany", "importMany", "undo"],
} as const;

const methodsOf: Readonly<Record<CalleeKind, Methods>> = {
  service: {},
  session: collection,
  table: {
    ...collection,
    grantedBy: { get: ["getMany"] },
    sentAs: { ...collection.sentAs, getMany: "get" },
  },
  workflow: {
    grantedBy: { ...grantedByBulk, result: ["execute"], start: ["startChild"] },
    unkeyed: [...manyAtOnce, "list", "status"],
    listings: ["list"],
    managing: ["host", [...manyAtOnce, "retry", "skip", "delete"]],
  },
  queue: {
    grantedBy: { ...grantedByBulk, add: ["addMany"], resume: ["pause"] },
    sentAs: { addMany: "add", watch: "get" },
    unkeyed: [...manyAtOnce, "list", "status", "pause", "resume", "destroy"],
    listings: ["list"],
    managing: ["work", [...manyAtOnce, "retry", "delete", "pause", "resume", "destroy"]],
  },
};

function entryOf<T>(table: Readonly<Record<string, T>> = {}, method = ""): T | undefined {
  return Object.hasOwn(table, method) ? table[method] : undefined;
}

/** Returns the details with which to ask about `call`, for a request that has this method's name. */
export function callDetailsOf({ kind, method, key }: Omit<NamedCall, "name">): ActionDetails {
  if (kind === "service") return { method };
  const aliases = entryOf(methodsOf[kind].grantedBy, method);
  return aliases === undefined ? { method, key } : { method, key, aliases };
}

/** Returns all that must be allowed for a call. */
export function questionsOf({ kind, name, method: named, key }: NamedCall): PolicyQuestion[] {
  const { sentAs, unkeyed = [], listings = [], managing } = methodsOf[kind];
  const method = entryOf(sentAs, named) ?? named;
  const isOneOf = (methods: readonly string[]): boolean => methods.includes(method ?? "");
  const details = callDetailsOf({ kind, method, key: isOneOf(unkeyed) ? undefined : key });
  const questions: PolicyQuestion[] = [["call", name, details]];
  if (managing !== undefined && isOneOf(managing[1])) questions.push([managing[0], name, {}]);
  if (isOneOf(listings)) questions.push(["read", "sessions", { sessionType: name }]);
  return questions;
}

/** True for a method that no rule grants to a worker or a client. */
export function isForOperators({ kind, method = "" }: NamedCall): boolean {
  return methodsOf[kind].forOperators?.includes(method) ?? false;
}
