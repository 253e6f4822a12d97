/** The part of the plugin that takes locks and stands for elections. */
export { joinElection } from "../../shared/coordination/elections.ts";
export { takeLock } from "../../shared/coordination/locks.ts";
