/**
 * The lineages of the shards that resharding has replaced, in a row of each new shard.
 *
 * A shard is replaced only once it holds no decision. But a participant elsewhere may still wait to
 * hear from it that a transaction was aborted, because that is not stored. And a coordinator may
 * ask for a commit late. A new shard has all results of the replaced ones, so it knows if none was made.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Term } from "../term/term.ts";
import type { Inheritance, TermPart } from "../term/term_part.ts";
import { lineageOf, termId } from "./wire.ts";

const row = "m.replaced";
const inheritance = "replaced shards";
/** The lineages of the last few reshardings. */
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

  leave(): Inheritance {
    if (!this.#hasTransactions() && this.isEmpty) return {};
    const { primary } = this.#term;
    // All shards have the same earlier ones.
    const earlier = primary.shard === 0 ? this.#lineages : [];
    return { [inheritance]: [lineageOf(termId(primary)), ...earlier] };
  }

  inherit(left: (name: string) => readonly unknown[]): void {
    const lists = left(inheritance) as readonly string[][];
    if (lists.length === 0) return;
    const earlier = lists.flatMap((it) => it.slice(1));
    const lineages = [...lists.map(([own]) => own), ...earlier].slice(0, maxLineages);
    this.#term.write([{ key: row, value: encode(lineages), due: 0 }]);
    this.#lineages = lineages;
  }
}
