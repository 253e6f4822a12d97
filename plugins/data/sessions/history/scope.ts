/** What the history needs of the plugin that it is part of. */
import {
  coordination,
  databases,
  identity,
  live,
  locks,
  maybe,
  nodeControl,
  replicationLog,
  type Scope,
  store,
} from "../../../../core/mod.ts";
import { suspects } from "../../../shared/calls/suspects.ts";

export const historyNeeds = {
  suspects,
  identity,
  databases,
  log: replicationLog,
  engines: live(coordination),
  stores: live(store),
  locks: live(locks),
  control: maybe(nodeControl),
};

/** The plugin's scope. */
export type HistoryScope = Scope<unknown, typeof historyNeeds>;
