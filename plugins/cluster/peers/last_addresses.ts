/**
 * Keeps a copy of a node's folder from starting while the original runs.
 *
 * The copy has the node's keys and a higher generation, so other nodes would take it for a restart,
 * and drop the original. The folder's lock does not reach another machine. So the folder records
 * where its node listens, and a start in another place first dials those addresses.
 */
import { join } from "node:path";
import {
  errorFields,
  type Host,
  jsonFields,
  MycnetError,
  raceTimeout,
  slowdownOf,
} from "../../../core/mod.ts";
import {
  privateMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";
import type { LocalAddress } from "./address_advertiser.ts";
import { refusalOf } from "./dialler.ts";
import type { NodePeers } from "./peers.ts";

/** How long a start waits for an address that is silent, as that of a replaced pod is, in ms. */
const answerMs = 2000;

interface LastAddressesSetup {
  readonly host: Host;
  readonly self: string;
  /** The node's folder. */
  readonly dir: string;
  readonly peers: Pick<NodePeers, "addresses" | "dialPrivate">;
  interfaces(): readonly LocalAddress[];
}

/** The record of where a node listens. */
export class LastAddresses implements AsyncDisposable {
  readonly #setup: LastAddressesSetup;
  readonly #path: string;
  #saved: string | undefined;
  #writes: Promise<void> = Promise.resolve();

  constructor(setup: LastAddressesSetup) {
    this.#setup = setup;
    this.#path = join(setup.dir, "last_addresses");
  }

  /** @throws `node_running` if this node answers from another process at a recorded address. */
  async checkNoOriginal(): Promise<void> {
    this.#saved = await readTextIfExists(this.#path).catch((error) => this.#report(error));
    const { place, addresses } = jsonFields(this.#saved ?? "");
    if (!Array.isArray(addresses) || place === await this.#describePlace()) return;
    const texts = addresses.filter((it) => typeof it === "string");
    await Promise.all(texts.map((it) => this.#checkAt(it)));
  }

  /** Records the present addresses. Never rejects. */
  save(): Promise<void> {
    this.#writes = this.#writes.then(() => this.#write()).catch((error) => this.#report(error));
    return this.#writes;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#writes;
  }

  /** A node that is stopping has no addresses, and keeps the last ones. */
  async #write(): Promise<void> {
    const { addresses } = this.#setup.peers;
    const text = JSON.stringify({ place: await this.#describePlace(), addresses });
    if (text === this.#saved || addresses.length === 0) return;
    await writeFileAtomic(this.#path, text, privateMode, `${Deno.pid}`);
    this.#saved = text;
  }

  /** Identifies this folder on this machine. There the lock keeps a second process out. */
  async #describePlace(): Promise<string> {
    const { dir, interfaces } = this.#setup;
    const { ino } = await Deno.stat(dir);
    const machine = interfaces().map((it) => it.address).toSorted();
    return [dir, ino, ...machine].join(" ");
  }

  /** No link comes of it: any other node is the wrong one, and this one refuses its own id. */
  async #checkAt(address: string): Promise<void> {
    const { host, self, peers } = this.#setup;
    const timeoutMs = slowdownOf(host) * answerMs;
    const dialling = peers.dialPrivate(self, address, timeoutMs).catch((it) => it);
    const error = await raceTimeout(host, timeoutMs, dialling, () => undefined);
    if (refusalOf(error) !== "duplicate") return;
    throw new MycnetError(
      "node_running",
      `node "${self}" is already running at ${address}, and this folder is a copy of its folder`,
      { remedy: "Stop the original first. To add a node, join with an empty state folder." },
    );
  }

  #report(error: unknown): undefined {
    const fields = { path: this.#path, ...errorFields(error) };
    this.#setup.host.log.warn("Failed to read or write the node's last addresses.", fields);
  }
}
