/**
 * The protocols of mycnet as pure machines and wire formats: no I/O, no clock,
 * no randomness. Everything runs in any JavaScript runtime.
 * @module
 */
export * from "./balancing/mod.ts";
export * from "./bytes.ts";
export * from "./churn_map.ts";
export * from "./claims.ts";
export * from "./codec/mod.ts";
export * from "./coordination/mod.ts";
export * from "./delivery/mod.ts";
export * from "./dns/mod.ts";
export * from "./frame/mod.ts";
export * from "./health.ts";
export * from "./identity.ts";
export * from "./joining/mod.ts";
export * from "./policy.ts";
export * from "./linearizability.ts";
export * from "./link/mod.ts";
export * from "./negotiation/mod.ts";
export * from "./serf/mod.ts";
export * from "./sessions/mod.ts";
export * from "./pages/mod.ts";
export * from "./paths/mod.ts";
export * from "./phi.ts";
export * from "./raft/mod.ts";
export * from "./removals.ts";
export * from "./replication/mod.ts";
export * from "./resume/mod.ts";
export * from "./spore/mod.ts";
export * from "./swim/mod.ts";
export * from "./text.ts";
export * from "./transactions/mod.ts";
