/**
 * Decides whether a guest's random idempotency key holds at every address.
 *
 * Below format 6, a gateway of release 6 scopes it to the address. All gateways must agree, or a
 * retry that moves between them would change its session twice.
 */
import { type Host, inCleanContext, raceTimeout } from "../../../../core/mod.ts";
import type { Upgrade } from "../../../shared/node/cluster_format.ts";

const guestKeysFormat = 6;
/** How long an older format is believed, in ms. */
const cacheMs = 1000;
/** How long calls wait for one read of the format, in ms. Sessions work without a quorum. */
const patienceMs = 2000;

/** Reads the cluster's format on demand, until it is new enough. */
export class GuestKeys {
  readonly #host: Host;
  readonly #upgrades: Iterable<Upgrade>;
  #format: number | undefined;
  #reading: Promise<void> | undefined;
  #nextReadMs = -Infinity;

  constructor(host: Host, upgrades: Iterable<Upgrade>) {
    this.#host = host;
    this.#upgrades = upgrades;
  }

  /** Returns true unless the cluster is known to have the format of release 5. Never rejects. */
  async holdEverywhere(): Promise<boolean> {
    const isFinalized = (this.#format ?? 0) >= guestKeysFormat;
    if (!isFinalized && this.#host.now() >= this.#nextReadMs) {
      this.#reading = inCleanContext(() =>
        raceTimeout(this.#host, patienceMs, this.#read(), () => {})
      );
    }
    await this.#reading;
    return (this.#format ?? Infinity) >= guestKeysFormat;
  }

  async #read(): Promise<void> {
    this.#nextReadMs = Infinity;
    const [upgrade] = this.#upgrades;
    const status = await upgrade?.status().catch(() => undefined);
    this.#format = status?.format ?? this.#format;
    this.#nextReadMs = this.#host.now() + cacheMs;
  }
}
