/**
 * Runs the authenticators that may take time: the check of a JWT, and the application's functions.
 *
 * A wrong key costs a function a look-up, and has no client whose rate it could count against. So
 * each request that nobody recognizes counts against its address, and an address beyond the rate
 * gets no further look-ups. Valid tokens and JWTs from that address still pass.
 */
import { RateLimiter } from "@mycnet/protocols/balancing";
import {
  type Authenticate,
  CallError,
  FairShareQuota,
  type GatewayClient,
  type Host,
  MycnetError,
  raceTimeout,
} from "../../../../core/mod.ts";
import type { Config } from "./config.ts";
import { jwtClients } from "./credentials.ts";

/** The timeout for authentication, in ms. */
export const authenticationMs = 5000;

/** A client, and the method that authenticated it. */
export interface Authentication {
  readonly client: GatewayClient;
  readonly by: "token" | "jwt" | "nobody" | Authenticate;
}

/** The asynchronous authenticators of one configuration. */
export class Authenticators {
  readonly jwt: Authenticate | undefined;
  /** The application's functions, which can change at any time. */
  readonly functions: ReadonlySet<Authenticate>;
  readonly #host: Host;
  /** The requests that are being authenticated, by address. */
  readonly #requests: FairShareQuota;
  /** The unfinished rechecks, by client. They must leave the slots above to new requests. */
  readonly #rechecks: FairShareQuota;
  /** The requests that nobody has recognized, by address. */
  readonly #failures: RateLimiter;

  constructor(host: Host, config: Config, functions: ReadonlySet<Authenticate>) {
    this.jwt = config.jwt && jwtClients(host, config.jwt);
    this.functions = functions;
    this.#host = host;
    this.#requests = new FairShareQuota(config.maxCalls);
    this.#rechecks = new FairShareQuota(config.maxCalls);
    this.#failures = new RateLimiter(config.rate);
  }

  /**
   * Returns the answer of the first authenticator that recognizes a request.
   * @throws `rate_limited`, `overloaded`, `timeout`; an authenticator's own error.
   */
  recognize(request: Request, address: string): Promise<Authentication | undefined> {
    if (this.jwt === undefined && this.functions.size === 0) return this.#first(request, address);
    return this.#bounded(this.#requests, address, () => this.#first(request, address));
  }

  /** Runs the check of a client's open stream. @throws `overloaded`, `timeout`; its own error. */
  recheck(name: string, check: () => Promise<void>): Promise<void> {
    return this.#bounded(this.#rechecks, name, check);
  }

  async #first(request: Request, address: string): Promise<Authentication | undefined> {
    try {
      const client = this.jwt && await this.jwt(request);
      if (client !== undefined) return { client, by: "jwt" };
    } catch (error) {
      this.#checkFailureRate(address);
      this.#failures.charge(address, this.#host.now());
      throw error;
    }
    this.#checkFailureRate(address);
    let isRecognized = false;
    try {
      for (const authenticate of [...this.functions]) {
        const client = await authenticate(request);
        isRecognized = typeof client?.name === "string";
        if (isRecognized) return { client: client!, by: authenticate };
      }
    } finally {
      if (!isRecognized) this.#failures.charge(address, this.#host.now());
    }
  }

  #checkFailureRate(address: string): void {
    const retryAfterMs = Math.ceil(this.#failures.waitMs(address, this.#host.now()));
    if (retryAfterMs === 0) return;
    const message = `rate limit exceeded: each address may make ${this.#failures.rate.perSecond} ` +
      "requests per second without valid credentials";
    throw new CallError("rate_limited", message, { details: { retryAfterMs } });
  }

  /** Runs work in a slot. Work that never settles keeps its slot, which bounds such work. */
  async #bounded<T>(slots: FairShareQuota, holder: string, work: () => Promise<T>): Promise<T> {
    if (!slots.take(holder)) {
      throw new MycnetError("overloaded", "too many requests are waiting for authentication");
    }
    const running = work().finally(() => slots.give(holder));
    return await raceTimeout(this.#host, authenticationMs, running, () => {
      throw new MycnetError("timeout", "authentication timed out");
    });
  }
}
