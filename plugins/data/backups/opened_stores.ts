/** Remembers the stores that this node has opened, so that a backup can list the empty ones. */
import { nameFault } from "@mycnet/protocols/coordination/commands";
import type { Host } from "../../../core/mod.ts";
import type { HeaderBlock, RecordsBlock } from "../../shared/backup/blocks.ts";
import { routingTable, storeOpened, storeTable } from "../../shared/stores/tables.ts";

/** A program may open a store for each tenant. Further ones are not listed. */
const maxStores = 10_000;

/** The stores of each tier. */
export class OpenedStores implements Disposable {
  readonly #tables = { primary: new Set<string>(), latent: new Set([routingTable]) };
  readonly #subscription: Disposable;

  constructor(host: Host) {
    this.#subscription = host.on(storeOpened, ({ tier, name }) => {
      const table = storeTable(name);
      // A store with an invalid name can be opened, but would make the file invalid.
      const isValid = nameFault(table, "name") === undefined;
      if (isValid && this.#tables[tier].size < maxStores) this.#tables[tier].add(table);
    });
  }

  /** Returns those that none of the blocks has. */
  without(blocks: readonly RecordsBlock[]): NonNullable<HeaderBlock["emptyStores"]> {
    return (["primary", "latent"] as const).flatMap((tier) => {
      const filled = new Set(blocks.filter((it) => it.tier === tier).map((it) => it.table));
      return [...this.#tables[tier].difference(filled)].map((table) => [tier, table] as const);
    });
  }

  [Symbol.dispose](): void {
    this.#subscription[Symbol.dispose]();
  }
}
