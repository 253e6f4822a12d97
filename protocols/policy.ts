/**
 * Authorization of nodes by identity.
 *
 * Rules only allow. A node has what the rules that match it grant, and the defaults of its type:
 *
 * - Full nodes may do everything.
 * - Worker nodes may do everything but hold memories and read private views.
 * - Client nodes (hyphae) may use services, messages, topics, relays, stores and locks.
 *
 * A rule with `only` *confines* the workers and clients that it matches: they lose the defaults.
 * No rule lets any node but a full node act for the Raft group.
 *
 * Each node enforces the policy locally on what others send and offer to it. The other node is
 * always an identity proved by a handshake or a signature.
 * @module
 */
export {
  type Act,
  type ActionDetails,
  type ActionKind,
  type Actor,
  type AllowedCaller,
  type AllowRule,
  type PolicyRules,
  privateViews,
  sendClasses,
  trustOf,
  usualRules,
  type Who,
} from "./policy/rules.ts";
export {
  callDetailsOf,
  type CalleeKind,
  calleeKinds,
  isForOperators,
  type NamedCall,
  type PolicyQuestion,
  questionsOf,
} from "./policy/calls.ts";
export { messageName } from "./policy/patterns.ts";
export { NodePermissions, type PolicyDecision } from "./policy/permissions.ts";
