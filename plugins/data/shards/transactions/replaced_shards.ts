/**
 * Lets the new shards of a resharding answer for transactions that the old shards were to decide.
 *
 * Each new shard stores the lineages of the shards that were replaced. Two questions may still
 * arrive for those:
 * - A participant elsewhere asks for a decision. Aborts are not stored, and a shard is replaced
 *   only once it holds no decision to commit, so the answer is "aborted".
 * - A coordinator repeats its request to commit. The new shards have all call results of the old
 *   ones, so a missing result proves that there was no commit.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Term } from "../term/term.ts";
import type { Inheritance, TermPart } from "../term/term_part.ts";
import { lineageOf, termId } from "./wire.ts";

const row = "m.replaced";
const inheritance = "replaced shards";
/** The most lineages that are kept. That covers the last few reshardings. */
const maxLineages = 4096;

/** The replaced shards that one term knows. */
export class ReplacedShards implements TermPart {
  readonly #term: Term;
  readonly #hasTransactions: () => boolean;
  /** The latest first. */
  #lineages: readonly string[] = [];

  /** @param hasTransactions true if this shard has ever taken part in a transaction. */
  constructor(term: Term, hasTransactions: () => boolean) {
    this.#term = term;
    this.#hasTransactions = hasTransactions;
    const stored = term.layout && term.read(row);
    if (stored !== undefined) this.#lineages = decode(stored) as string[];
  }

  get isEmpty(): boolean {
    return this.#lineages.length === 0;
  }

  has(lineage: string): boolean {
    return this.#lineages.includes(lineage);
  }

  /** On an old shard: passes on its own lineage, followed by those that it has inherited. */
  leave(): Inheritance {
    if (!this.#hasTransactions() && this.isEmpty) return {};
    const { primary } = this.#term;
    // All shards have the same list of earlier lineages, so only shard 0 passes it on.
    const earlier = primary.shard === 0 ? this.#lineages : [];
    return { [inheritance]: [lineageOf(termId(primary)), ...earlier] };
  }

  /** On a new shard: stores the lineages that all old shards have passed on. */
  inherit(left: (name: string) => readonly unknown[]): void {
    const lists = left(inheritance) as readonly string[][];
    if (lists.length === 0) return;
    const earlier = lists.flatMap((it) => it.slice(1));
    const lineages = [...lists.map(([own]) => own), ...earlier].slice(0, maxLineages);
    this.#term.write([{ key: row, value: encode(lineages), due: 0 }]);
    this.#lineages = lineages;
  }
}
