/**
 * Remembers the seed addresses whose last node was removed, or has left.
 *
 * A seed is mostly configured by its address alone. After a restart, nothing else could tell that
 * the node behind an address that does not answer was removed on purpose.
 */
import { join } from "node:path";
import { errorFields, type Host } from "../../../core/mod.ts";
import {
  privateMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";

/** The most addresses that are remembered. The oldest is forgotten first. */
const maxAddresses = 256;

/** A set of addresses, kept in the node's folder with one on each line. */
export class RemovedSeeds implements AsyncDisposable {
  readonly #host: Host;
  readonly #path: string | undefined;
  #addresses: readonly string[] = [];
  /** The read, followed by the writes in order. */
  #work: Promise<void> = Promise.resolve();

  /** @param dir the node's folder. Without one, nothing outlasts the process. */
  constructor(host: Host, dir: string | undefined) {
    this.#host = host;
    const path = this.#path = dir && join(dir, "removed_seeds");
    if (path === undefined) return;
    this.#queue(async () => {
      const saved = (await readTextIfExists(path))?.split("\n").filter(Boolean) ?? [];
      this.#addresses = [...new Set([...saved, ...this.#addresses])].slice(-maxAddresses);
    });
  }

  /** Returns true if a removed node answered last at a seed's address. */
  has(address: string): boolean {
    return this.#addresses.includes(address);
  }

  /** Records whether the node that answered last at an address was removed. */
  set(address: string, isRemoved: boolean): void {
    if (this.has(address) === isRemoved) return;
    const others = this.#addresses.filter((it) => it !== address);
    this.#addresses = isRemoved ? [...others, address].slice(-maxAddresses) : others;
    const path = this.#path;
    if (path === undefined) return;
    this.#queue(() =>
      writeFileAtomic(path, this.#addresses.join("\n"), privateMode, `${Deno.pid}`)
    );
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#work;
  }

  #queue(step: () => Promise<void>): void {
    this.#work = this.#work.then(step).catch((error) => {
      const fields = { path: this.#path, ...errorFields(error) };
      this.#host.log.warn("Failed to read or write the list of removed seeds.", fields);
    });
  }
}
