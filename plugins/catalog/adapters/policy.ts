/** Completes a policy that knows only `send`, `serve`, `hold`, `read` and lists of callers. */
import { type ActionKind, NodePermissions } from "@mycnet/protocols/policy";
import {
  CallError,
  identity,
  type Kernel,
  type Policy,
  type policy,
  type Provided,
  withMembers,
} from "../../../core/mod.ts";

const coordination = "mycnet.coordination";

/** The action that such a policy is asked about, for each one that it can refuse. */
const knownAs: Readonly<Partial<Record<ActionKind, ActionKind>>> = {
  send: "send",
  serve: "serve",
  host: "serve",
  work: "serve",
  gateway: "serve",
  hold: "hold",
  read: "read",
};

/** Returns a policy that confines nobody, and translates the newer actions for the provider. */
export function completePolicy(
  value: Provided<typeof policy>,
  _scope: unknown,
  kernel: Pick<Kernel, "live">,
): Policy {
  const refusal: Policy["refusal"] = (who, act, what, details) => {
    const known = knownAs[act];
    if (known !== undefined) return value.refusal(who, known, details?.messageClass ?? what);
    const service = act === "call" ? what : coordination;
    const allowed = value.callers(service);
    const rules = { allow: [], callers: allowed && { [service]: allowed } };
    return new NodePermissions(rules, who).decide(act, what, details).refusal;
  };
  const refused: Policy["refused"] = (who, act, ...rest) =>
    value.refused(who, knownAs[act] ?? "call", ...rest);
  const check: Policy["check"] = (who, act, what, details) => {
    const reason = refusal(who, act, what, details);
    if (reason !== undefined) refused(who, act, details?.messageClass ?? what, reason);
    return reason;
  };
  const demand: Policy["demand"] = (who, act, what, details) => {
    const known = knownAs[act];
    if (known !== undefined) return value.demand(who, known, details?.messageClass ?? what);
    const reason = check(who, act, what, details);
    if (reason !== undefined) throw new CallError("permission_denied", reason);
  };
  return withMembers<Policy>(value, {
    check,
    isConfined: () => false,
    isNamed: () => false,
    isSelf: ({ id }) => [...kernel.live(identity)].some((it) => it.self.id === id),
  }, { refusal, refused, demand });
}
