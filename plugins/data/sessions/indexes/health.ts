/**
 * Describes what is wrong with a shard's indexes, for the node's health.
 *
 * A problem concerns the code of this host, and stops its deploy. A warning concerns other code or
 * the data, and must not stop a deploy or a rollback. A projection is an index as one version of
 * the code sees it, with older states migrated (projections.ts).
 */
import { decode } from "@mycnet/protocols/codec";
import type { ShardIndex } from "./catalog.ts";
import { type Projection, projectionAt } from "./projections.ts";
import type { Projector } from "./projector.ts";
import { rowsOfKind } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import { labelOf, levelIn } from "./spec.ts";

/** The health of one shard's indexes, on its primary. */
export class IndexHealth {
  readonly #indexes: ShardIndexes;
  readonly #projector: Projector;
  /** By the id of an index: the last logged session that contradicts its `unchangedSince`. */
  readonly #loggedCounterexamples = new Map<ShardIndex["id"], string>();

  constructor(indexes: ShardIndexes, projector: Projector) {
    this.#indexes = indexes;
    this.#projector = projector;
  }

  /** Names a session that an index cannot hold, or the faults of this host's `migrate`. */
  problemsOf(signature: string): string[] {
    const { type } = this.#indexes;
    const index = this.#indexes.current(signature);
    if (index === undefined) return [];
    const label = labelOf(type.name, index.spec);
    const remedy = remedyFor(type.name);
    const problem = this.#indexes.firstProblem(index);
    if (problem !== undefined) {
      return [`${label} cannot hold a session: ${decode(problem.value!)}; ${remedy}`];
    }
    const own = projectionAt(index, levelIn(type.definition, index.spec));
    return own === undefined ? [] : this.#faultsOf(index, own);
  }

  /** Names the faults of newer code's `migrate`, sessions of a newer version, or duplicates. */
  warningsOf(signature: string): string[] {
    const { type, term } = this.#indexes;
    const index = this.#indexes.current(signature);
    if (index === undefined) return [];
    const label = labelOf(type.name, index.spec);
    const remedy = remedyFor(type.name);
    const own = projectionAt(index, levelIn(type.definition, index.spec));
    const newer = index.projections.filter((it) =>
      it !== own && it.stateVersion >= type.stateVersion
    );
    const faults = newer.flatMap((it) => this.#faultsOf(index, it));
    if (faults.length > 0) return faults;
    const newest = this.#indexes.newestVersion(index);
    if (newest > type.stateVersion) {
      return [`${label} has sessions of state version ${newest}, which this code lacks; ${remedy}`];
    }
    const hasDuplicates = index.spec.unique && !term.isEmpty(rowsOfKind(index, "duplicate"));
    return hasDuplicates ? [`${label} is unique, but has duplicates; ${remedy}`] : [];
  }

  /**
   * Says if a projection's `migrate` has failed, or has changed values despite `unchangedSince`.
   */
  #faultsOf(index: ShardIndex, projection: Projection): string[] {
    const { name } = this.#indexes.type;
    const { stateVersion, unchangedSince, counterexample } = projection;
    const faults = this.#projector.failuresOf(index, projection, 1).map(() =>
      `a session of "${name}" cannot be migrated to state version ` +
      `${stateVersion}; ${remedyFor(name)}`
    );
    if (counterexample === undefined) return faults;
    this.#logCounterexample(index, counterexample);
    const misdeclared = `${labelOf(name, index.spec)} has unchangedSince: ${unchangedSince}, but ` +
      "migrate changes its values for a session that this node's log names; correct one of the two";
    return [...faults, misdeclared];
  }

  /** Logs the session's key once. Health must not name keys. */
  #logCounterexample({ id, spec }: ShardIndex, key: string): void {
    if (this.#loggedCounterexamples.get(id) === key) return;
    this.#loggedCounterexamples.set(id, key);
    const { host, name } = this.#indexes.type;
    const fields = { index: labelOf(name, spec), key };
    host.log.error("A migration changes the values of an index despite unchangedSince", fields);
  }
}

function remedyFor(type: string): string {
  return `see \`mycnet sessions indexes ${type}\``;
}
