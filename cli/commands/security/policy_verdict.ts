/** Reads an action as a rule writes it, and judges it as the cluster would. */
import { messageClassOf, messageTypeName, resolveMessageType } from "@mycnet/protocols/frame";
import {
  type ActionDetails,
  type ActionKind,
  type Actor,
  type CalleeKind,
  calleeKinds,
  isForOperators,
  type NamedCall,
  NodePermissions,
  type PolicyDecision,
  type PolicyRules,
  privateViews,
  questionsOf,
  sendClasses,
} from "@mycnet/protocols/policy";
import { didYouMean, MycnetError } from "../../../core/mod.ts";

/** Whether an action is allowed. */
export interface Verdict {
  readonly allowed: boolean;
  readonly reason: string | undefined;
  readonly remedy: string | undefined;
  /** See `PolicyDecision.rule`. */
  readonly rule: string;
  /** For a call of unknown kind: the verdicts for the kinds where they differ. */
  readonly otherKinds?: Partial<Record<CalleeKind, Verdict>>;
}

/** The methods whose names give their kind away. */
const usualKinds: ReadonlyMap<string | undefined, CalleeKind> = new Map([
  ["getMany", "table"],
  ["addMany", "queue"],
]);

/** An action's name and details. */
type Target = readonly [name: string, details?: ActionDetails];

const plain = (name: string): Target => [name];

/** Reads an action, written as in a rule. */
const readers: Readonly<Record<Exclude<ActionKind, "call">, (text: string) => Target>> = {
  send: readMessage,
  serve: plain,
  host: plain,
  work: plain,
  publish: readTopic,
  subscribe: readTopic,
  relay: plain,
  store(text) {
    const [, name, method, key] = /^([^:]*?)(?:\/(read|write))?(?::(.*))?$/s.exec(text)!;
    return [name!, { method, key }];
  },
  lock: plain,
  gateway: plain,
  hold: plain,
  read(view) {
    if ([...privateViews, "sessions"].includes(view)) return [view];
    throw usage(`${view}: expected ${privateViews.join(", ")}, sessions`);
  },
};
/** The kinds of action. */
export const acts: readonly string[] = Object.keys(readers).toSpliced(4, 0, "call");

function usage(message: string): MycnetError {
  return new MycnetError("usage", message);
}

function readTopic(name: string): Target {
  if (!name.includes("{")) return [name];
  throw usage(`${name}: put each parameter's value in its place, as in reading.meter-7`);
}

function readMessage(name: string): Target {
  if ((sendClasses as readonly string[]).includes(name)) return [name];
  const resolved = resolveMessageType(name);
  if (resolved === undefined) {
    throw usage(`unknown message class "${name}"${didYouMean(name, sendClasses)}`);
  }
  const { type, route } = resolved;
  return [messageTypeName(type), { messageClass: messageClassOf(type), route }];
}

/** Judges an action. @param kind what a call is to, if that is known. @throws `usage`. */
export function judge(
  rules: PolicyRules,
  node: Actor,
  act: ActionKind,
  text: string,
  kind?: CalleeKind,
): Verdict {
  const permissions = new NodePermissions(rules, node);
  if (act !== "call") return verdictOf(permissions.decide(act, ...readers[act](text)));
  const [, name, method, key] = /^([^/:]*)(?:\/([^:]*))?(?::(.*))?$/s.exec(text)!;
  const judgeAs = (kind: CalleeKind): Verdict =>
    verdictOf(decideCall(permissions, node, { kind, name, method, key }));
  if (kind !== undefined) return judgeAs(kind);
  // A service has no keys.
  const kinds = calleeKinds.filter((it) => key === undefined || it !== "service");
  const verdict = judgeAs(usualKinds.get(method) ?? kinds[0]);
  const others = usualKinds.has(method) ? [] : kinds.map((it) => [it, judgeAs(it)] as const);
  const differing = others.filter(([, it]) => it.allowed !== verdict.allowed);
  return differing.length === 0
    ? verdict
    : { ...verdict, otherKinds: Object.fromEntries(differing) };
}

function decideCall(permissions: NodePermissions, node: Actor, call: NamedCall): PolicyDecision {
  const isFull = node.type === "sclerotia";
  // A queue's hosts never refuse a full node.
  if (isFull && call.kind === "queue") return { rule: "defaults" };
  if (isForOperators(call) && !isFull && node.tags?.["mycnet.operator"] !== "true") {
    const refusal = `"${node.id}" is a ${node.type}, which may only read sessions`;
    const remedy = "use a full node, or a script with connect({ operator: true })";
    return { refusal, remedy, rule: "fixed" };
  }
  const decisions = questionsOf(call).map((it) => permissions.decide(...it));
  return decisions.find((it) => it.refusal !== undefined) ?? decisions[0];
}

function verdictOf({ refusal, remedy, rule }: PolicyDecision): Verdict {
  return { allowed: refusal === undefined, reason: refusal, remedy, rule };
}
