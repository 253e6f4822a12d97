/** All parts of one life, as workloads and events see it. */
import { Cluster } from "./cluster.ts";
import { Health } from "./health.ts";
import { Ledgers } from "./ledger.ts";
import { Load } from "./load.ts";
import { LifeState } from "./state.ts";

export class Life extends LifeState {
  readonly cluster: Cluster = new Cluster(this);
  readonly health: Health = new Health(this);
  readonly load: Load = new Load(this);
  readonly ledgers: Ledgers = new Ledgers(this);
}
