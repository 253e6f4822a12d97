/** Tells a gateway's calls which servers of a name have an `authorize` function. */
import { type CallError, type Host, RateLimitedLogger } from "../../../../core/mod.ts";
import { authorizeRemedy, closedNameError } from "../../../shared/calls/closed_names.ts";
import type { Offer, Offers } from "../directory/offers.ts";

const maxCached = 4096;

/** The offers of one name. */
interface NameOffers {
  readonly total: number;
  readonly authorizing: readonly Offer[];
}

/** Reads the directory's `authorizes` flags. */
export class AuthorizingServers {
  readonly #directory: Offers;
  readonly #isGone: (node: string) => boolean;
  readonly #log: RateLimitedLogger;
  /** As of the directory's `#revision`. */
  readonly #cache = new Map<string, NameOffers>();
  #revision = -1;

  /** @param isGone returns true for a node that is dead or has left, whose record outlives it. */
  constructor(host: Host, directory: Offers, isGone: (node: string) => boolean) {
    this.#directory = directory;
    this.#isGone = isGone;
    this.#log = new RateLimitedLogger(host);
  }

  /** True if a running server of the name has a function. */
  existFor(name: string): boolean {
    return this.#offersOf(name).authorizing.some((it) => !this.#isGone(it.node));
  }

  /** Returns the error for a request that needs `authorize`, if none of the servers has one. */
  refusal(name: string): CallError | undefined {
    const { total, authorizing } = this.#offersOf(name);
    if (total === 0 || authorizing.length > 0) return undefined;
    const line = "Refused a gateway's request, because no server has an `authorize` function.";
    this.#log.say("warn", line, { name, remedy: authorizeRemedy }, name);
    return closedNameError(name);
  }

  #offersOf(name: string): NameOffers {
    const { revision } = this.#directory;
    if (revision !== this.#revision || this.#cache.size >= maxCached) this.#cache.clear();
    this.#revision = revision;
    return this.#cache.getOrInsertComputed(name, this.#readOffers);
  }

  readonly #readOffers = (name: string): NameOffers => {
    const offers = this.#directory.serving(name);
    return { total: offers.length, authorizing: offers.filter((it) => it.authorizes) };
  };
}
