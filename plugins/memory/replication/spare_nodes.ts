/**
 * Learns whether a third node would take a copy of a memory.
 *
 * The policy alone does not tell: a node may lack the plugin or the room. A rolling restart then has
 * to warn that commits wait while a holder restarts.
 */
import { codeOf } from "../../../core/mod.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import type { LocalReplica } from "./local_replica.ts";
import type { ReplicaManager } from "./replica_manager.ts";

/** How long an answer is used before the nodes are asked again, in ms. */
const freshMs = 2000;
/** The refusals that waiting does not end. */
const lastingRefusals: readonly unknown[] = ["unhandled", "plugin_missing", "overloaded"];

interface Survey {
  allRefuse: boolean;
  /** When it ended. Infinity while the nodes are being asked. */
  endedMs: number;
}

/** The latest answers of the linked nodes, for each replica of this node. */
export class SpareNodes {
  readonly #dependencies: ReplicationDependencies;
  readonly #replicas: ReplicaManager;
  readonly #surveys = new WeakMap<LocalReplica, Survey>();

  constructor(dependencies: ReplicationDependencies, replicas: ReplicaManager) {
    this.#dependencies = dependencies;
    this.#replicas = replicas;
  }

  /** True if every linked node but the other holder has refused, when they were last asked. */
  allRefuse(local: LocalReplica): boolean {
    const survey = this.#surveys.get(local);
    const ageMs = this.#dependencies.host.now() - (survey?.endedMs ?? -Infinity);
    if (ageMs >= freshMs) this.refresh(local);
    return survey?.allRefuse === true;
  }

  /** Asks the nodes again, unless that is under way. */
  refresh(local: LocalReplica): void {
    const survey = this.#surveys.get(local) ?? { allRefuse: false, endedMs: -Infinity };
    if (survey.endedMs === Infinity) return;
    survey.endedMs = Infinity;
    this.#surveys.set(local, survey);
    void this.#doAllRefuse(local).then((allRefuse) => {
      survey.allRefuse = allRefuse;
      survey.endedMs = this.#dependencies.host.now();
    });
  }

  async #doAllRefuse({ record: { name, kind, bytes }, discarded }: LocalReplica): Promise<boolean> {
    let willing = 0;
    for (const node of this.#replicas.neighbours(name)) {
      const offer = this.#dependencies.ask(node, { do: "offer", name, kind, bytes }, discarded);
      if (await offer.then(() => true, (error) => !lastingRefusals.includes(codeOf(error)))) {
        willing++;
      }
      if (willing > 1) return false; // One of them is the other holder.
    }
    return true;
  }
}
