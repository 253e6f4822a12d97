/** The cache of a JWT issuer's public keys (JWKS). */
import type { JSONWebKeySet, JWTVerifyGetKey } from "jose";
import {
  errorFields,
  type Host,
  parseJsonInput,
  RateLimitedLogger,
  readTextStream,
} from "../../../../core/mod.ts";
import { fetchWithSystemRoots } from "../../../shared/http/system_roots.ts";

/** How long the issuer may take to give its keys, in ms. */
const fetchMs = 3000;
/** The shortest time between two requests to the issuer, in ms. */
const cooldownMs = 1000;
/** Keys of this age are fetched again, so that a withdrawn one stops working, in ms. */
const maxAgeMs = 600_000;
/** The largest key set that is read, in bytes. */
const maxBytes = 4 * 1024 * 1024;

/** Fetches an issuer's keys, and keeps the last good ones for as long as the issuer fails. */
export class IssuerKeys {
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #url: string;
  readonly #parse: (set: JSONWebKeySet) => JWTVerifyGetKey;
  #keys: JWTVerifyGetKey | undefined;
  #fetchedAtMs = -Infinity;
  #askedAtMs = -Infinity;
  #isFailing = false;
  #fetching: Promise<JWTVerifyGetKey> | undefined;

  /** @param parse throws for a malformed key set. */
  constructor(host: Host, url: string, parse: (set: JSONWebKeySet) => JWTVerifyGetKey) {
    this.#host = host;
    this.#log = new RateLimitedLogger(host);
    this.#url = url;
    this.#parse = parse;
  }

  /** The known keys. Rejects only if the issuer has never given any. */
  async current(): Promise<JWTVerifyGetKey> {
    const known = this.#keys;
    if (known === undefined) return await this.refresh();
    if (this.#host.now() - this.#fetchedAtMs < maxAgeMs) return known;
    const refreshed = this.refresh().catch(() => known);
    return this.#isFailing ? known : await refreshed;
  }

  /** Asks the issuer, after the cooldown if need be. Concurrent callers share one request. */
  refresh(): Promise<JWTVerifyGetKey> {
    return this.#fetching ??= this.#fetch().finally(() => this.#fetching = undefined);
  }

  async #fetch(): Promise<JWTVerifyGetKey> {
    const waitMs = this.#askedAtMs + cooldownMs - this.#host.now();
    if (waitMs > 0) await this.#host.sleep(waitMs);
    this.#askedAtMs = this.#host.now();
    const abort = new AbortController();
    using _limit = this.#host.after(fetchMs, () => abort.abort(new Error("the issuer timed out")));
    try {
      const response = await fetchWithSystemRoots(this.#url, {
        headers: { accept: "application/json, application/jwk-set+json" },
        redirect: "manual",
        signal: abort.signal,
      });
      if (response.status !== 200) {
        await response.body?.cancel();
        throw new Error(`the issuer returned HTTP ${response.status}`);
      }
      const source = "the issuer's key set";
      const text = await readTextStream(response.body!, source, { maxBytes, lossy: true });
      const set = parseJsonInput(text) as JSONWebKeySet;
      const keys = this.#parse(set);
      // An issuer that is starting or misconfigured publishes this; it would sign every user out.
      if (set.keys.length === 0) throw new Error(`${source} is empty`);
      this.#keys = keys;
      this.#fetchedAtMs = this.#host.now();
      this.#isFailing = false;
      return this.#keys;
    } catch (error) {
      this.#isFailing = true;
      this.#log.say("warn", "The JWT issuer's keys could not be fetched", errorFields(error));
      throw error;
    }
  }
}
