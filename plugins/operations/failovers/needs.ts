/** The dependencies of the `failovers` plugin. */
import {
  coordination,
  live,
  memberStates,
  peers,
  type Scope,
  services,
  settings,
  transactions,
  views,
} from "../../../core/mod.ts";

export const needs = {
  settings,
  peers,
  services,
  views,
  engine: coordination,
  states: live(memberStates),
  transactions: live(transactions),
};

/** The scope of this plugin, for its parts. */
export type FailoversScope = Scope<unknown, typeof needs>;
